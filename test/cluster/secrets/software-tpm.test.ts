/** The programs by which a host uses its TPM, with a software TPM. It is skipped without Debian's packages swtpm and tpm2-tools. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { mkdir, mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import t, { type Test } from "tap";
import { Tpm } from "../../../src/cluster/secrets/tpm.ts";
import { waitUntil } from "../../../src/hypervisor/contract/cases.ts";

/**
 * Stands between a program and the software TPM, as the kernel's /dev/tpmrm0 does: first it removes what the program before has left in the TPM's
 * three places for objects (TPM2_FlushContext).
 */
const RELAY = `
const connect = () => {
  const socket = require("node:net").connect(process.argv[2]);
  let place = 0;
  const flush = () => socket.write(Buffer.from("80010000000e000001658000000" + place++, "hex"));
  socket.on("error", () => setTimeout(connect, 10));
  socket.on("connect", flush);
  socket.on("data", function answered() {
    if (place < 3) return flush();
    socket.off("data", answered);
    socket.pipe(process.stdout);
    process.stdin.pipe(socket);
  });
};
connect();
`;

const missing = ["swtpm", "tpm2_create"].filter((name) => !existsSync(`/usr/bin/${name}`));
const skip = missing.length > 0 && `${missing.join(" and ")} not installed`;

async function softwareTpm(t: Test) {
  // The path of a socket may have 107 bytes; t.testdir() is longer.
  const folder = await mkdtemp(join(tmpdir(), "tpm-"));
  await writeFile(join(folder, "relay.cjs"), RELAY);
  const socket = join(folder, "socket");
  const start = async (states: string) => {
    await rm(socket, { force: true });
    await mkdir(join(folder, states), { recursive: true });
    const server = ["--server", `type=unixio,path=${socket}`, "--flags", "not-need-init,startup-clear"];
    const child = spawn("swtpm", ["socket", "--tpm2", "--tpmstate", `dir=${join(folder, states)}`, ...server], { stdio: "ignore" });
    // A program's jail has only the files that exist when it starts.
    await waitUntil("the TPM's socket", () => existsSync(socket));
    return child;
  };
  let running = await start("one");
  const stop = async (): Promise<void> => {
    const ended = once(running, "close");
    running.kill("SIGKILL");
    await ended;
  };
  t.teardown(async () => {
    await stop();
    await rm(folder, { recursive: true });
  });
  /** The host loses power. `states`: another name is another TPM. */
  const powerCut = async (states = "one"): Promise<void> => {
    await stop();
    running = await start(states);
  };
  return { tpm: new Tpm(`cmd:${process.execPath} ${join(folder, "relay.cjs")} ${socket}`, join(folder, "run")), powerCut };
}

t.test("only the TPM that sealed a key can unseal it, even after many power cuts", { skip }, async (t) => {
  const { tpm, powerCut } = await softwareTpm(t);
  const sealed = await tpm.seal("secret");
  t.notMatch(Buffer.from(sealed.split(" ")[2]!, "base64").toString("latin1"), "secret");
  // This TPM locks itself after three wrong passwords, and takes a power cut for one where a key is protected from guessing.
  for (let cut = 1; cut <= 5; cut++) {
    await powerCut();
    t.equal(await tpm.open(sealed), "secret");
  }
  await powerCut("two");
  await t.rejects(tpm.open(sealed), /the host's TPM exited with code 1/);
});
