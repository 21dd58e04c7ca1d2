/** roost vm vnc: the screen of a VM in a VNC viewer of this machine. */
import { invalid } from "../../base/errors.ts";
import type { RoostCommand } from "../command.ts";
import { printError } from "../exit.ts";
import type { Io } from "../io.ts";
import { openLocalPort } from "../local-port.ts";
import type { Session } from "../session.ts";
import { getVm } from "./vm-verbs.ts";

/** The first one that is installed is opened. */
const VIEWERS: ((port: number) => [string, ...string[]])[] = [
  (port) => ["remote-viewer", `vnc://127.0.0.1:${port}`],
  (port) => ["vncviewer", `127.0.0.1::${port}`],
  (port) => ["vinagre", `vnc://127.0.0.1:${port}`],
];

export function addVncCommand(vm: RoostCommand): void {
  vm.command("vnc <vm>")
    .description("open the screen of a VM in a VNC viewer, or say at which local address it is")
    .option("--port <port>", "local port (default: a free one); then no viewer is opened")
    .sessionAction((session, name: string, { port }: { port?: string }) => showScreen(session, name, port));
}

async function showScreen(session: Session, name: string, wanted: string | undefined): Promise<void> {
  const { io, client } = session;
  if (wanted !== undefined && !/^[1-9]\d{0,4}$/.test(wanted))
    throw invalid("--port", `expected a number such as 5901, not ${JSON.stringify(wanted)}`);
  const { id } = await getVm(session, name);
  const door = { vm: id, kind: "vnc" };
  await probeScreen(session, door);
  const options = { port: Number(wanted ?? 0), signal: io.signal, failed: (error: Error) => void printError(io, error, name) };
  const local = await openLocalPort(client, door, options);
  try {
    const hasDesktop = (io.env["DISPLAY"] ?? io.env["WAYLAND_DISPLAY"] ?? "") !== "";
    if (wanted === undefined && hasDesktop && (await launchViewer(io, local.port))) return;
    io.out(`the screen of ${name} is at 127.0.0.1:${local.port}, for every VNC viewer on this machine, until you interrupt this command\n`);
    if (!io.signal.aborted) await new Promise((resolve) => io.signal.addEventListener("abort", resolve, { once: true }));
  } finally {
    local.close();
  }
}

/** Throws what is wrong before a viewer is opened, because that could not say it. */
async function probeScreen({ io, client }: Session, door: { vm: string; kind: string }): Promise<void> {
  const nothing = async function* (): AsyncGenerator<never> {};
  for await (const _ of client.connect("ConsoleService", "ConnectVm", { first: { target: door }, more: nothing() }, { signal: io.signal }))
    return;
}

/** Resolves when the viewer was closed. False if there is none. */
async function launchViewer(io: Io, port: number): Promise<boolean> {
  for (const viewer of VIEWERS) {
    try {
      await io.run(viewer(port));
      return true;
    } catch (thrown) {
      if ((thrown as NodeJS.ErrnoException).code !== "ENOENT") throw thrown;
    }
  }
  return false;
}
