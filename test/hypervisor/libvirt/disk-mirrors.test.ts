/** What is asked of QEMU about a raw disk. disk-mirrors.real.test.ts checks the effect. */
import t from "tap";
import { getDiskStatus, startMirror } from "../../../src/hypervisor/libvirt/disk-mirrors.ts";

const PATH = "/pool/disk.raw";
const XML = `<domain><devices><disk><source file="${PATH}"/><target dev="vda"/></disk></devices></domain>`;

/** Fails every call that it does not know. */
function fakeLibvirt(isReadOnly = false) {
  const commands: string[] = [];
  const nodes = ["raw", "file"].map((drv) => ({ "node-name": drv, drv, file: PATH, ro: isReadOnly, image: { "actual-size": 700 } }));
  async function call(name: string, { cmd = "" }: { cmd?: string }): Promise<object> {
    if (name === "DOMAIN_GET_XML_DESC") return { xml: XML };
    if (name === "DOMAIN_GET_BLOCK_INFO") return { capacity: 1_000n, allocation: 8n };
    if (name !== "QEMU_DOMAIN_MONITOR_COMMAND") throw new Error(`${name} is not faked`);
    commands.push((JSON.parse(cmd) as { execute: string }).execute);
    return { result: JSON.stringify({ return: nodes }) };
  }
  return { context: { client: { call } } as never, commands };
}

t.test("a file is measured by its blocks, not by the highest offset that the guest has written", async (t) => {
  t.match(await getDiskStatus(fakeLibvirt().context, {} as never, "vda"), { sizeBytes: 1_000, allocatedBytes: 700 });
});

t.test("a writable file is held before its mirror starts, even if it is not known to be lost", async (t) => {
  for (const isReadOnly of [false, true]) {
    const { context, commands } = fakeLibvirt(isReadOnly);
    await t.rejects(startMirror(context, {} as never, {} as never, "vda", { kind: "file", path: "/new", format: "raw" }));
    t.equal(commands.includes("blockdev-add"), !isReadOnly);
  }
});
