import { readFileSync } from "node:fs";

/** Resolves when no process of that id runs. One that has ended counts, though nobody has asked for its exit code yet. */
export async function waitForProcessExit(pid: number): Promise<void> {
  const runs = (): boolean => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, "latin1") !== "";
    } catch {
      return false;
    }
  };
  while (runs()) await new Promise((resolve) => setTimeout(resolve, 5));
}
