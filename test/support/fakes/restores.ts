import type { NodeServices } from "../../../src/agent/jobs/handler.ts";

const refuse = (): Promise<never> => Promise.reject(new Error("no backups here"));

/** For a node that runs no restores. */
export const NO_RESTORES: NodeServices["restores"] = {
  exports: { open: refuse, openAttached: refuse },
  readConsole: refuse,
  isGuestAgentRunning: refuse,
};
