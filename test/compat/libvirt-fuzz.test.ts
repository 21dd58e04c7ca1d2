/** Whatever arrives, the libvirt interface answers each call or ends with an error, and never fails internally. */
import t from "tap";
import { seededRandom } from "../../src/base/random.ts";
import { PROCEDURES } from "../../src/compat/libvirt/procedures.ts";
import { encodeFrame, type Frame, FrameReader } from "../../src/hypervisor/libvirt/rpc/framing.ts";
import { calls, constants, type NetMessageError, schema } from "../../src/hypervisor/libvirt/rpc/protocol.gen.ts";
import { decode, encode } from "../../src/hypervisor/libvirt/rpc/xdr.ts";
import { cliHost, startFakeAgents } from "../support/api/cli.ts";
import { mutateBytes } from "../support/fuzz/messages.ts";
import { readGuide } from "../support/guide.ts";

const ROUNDS = Number(process.env["ROOST_FUZZ_ROUNDS"] ?? 300);
const XML = /```xml\n([^]*?)```/.exec(readGuide("other-clients#virsh"))![1]!.replace("network='default'", "bridge='br0'");
const FRAGMENTS = [
  "<__proto__/>",
  "<constructor a='b'/>",
  "<![CDATA[x]]>",
  "<?x y?>",
  "&#0;",
  "&x;",
  "<domain/>",
  "text",
  "<disk/>",
  "<interface/>",
];

const random = seededRandom(Number(process.env["ROOST_FUZZ_SEED"] ?? 1));
const pick = <T>(values: readonly T[]): T => values[random.below(values.length)]!;
const host = await cliHost(1);
t.teardown(() => host.close());
t.teardown(startFakeAgents(host.cluster));
await host.run("pool create shared --path /srv/shared --shared".split(" "));
await host.run("vm create -f - --wait".split(" "), {
  readStdin: async () => "{name: web, cpus: 1, memory: 64MiB, nics: [], protected: true}",
});
const uuid = Buffer.from(host.cluster.store.state.vmIdByName.get("web")!.replaceAll("-", ""), "hex");

function randomXml(): string {
  const lines = XML.split("\n");
  lines.splice(random.below(lines.length), random.below(2), pick([...FRAGMENTS, pick(lines), ""]));
  return lines.join("\n");
}

function randomCall(serial: number): Uint8Array {
  const { number, args } = calls[pick([...Object.keys(PROCEDURES), ...Array<string>(10).fill("DOMAIN_DEFINE_XML")]) as keyof typeof calls];
  const xml = randomXml();
  const flags = pick([0, 0, 1, 2 ** random.below(32)]);
  const values = { dom: { name: "web", uuid, id: 1 }, name: "web", uuid, id: 1, xml, xml_desc: xml, flags, feature: 1, need_results: 1 };
  const valid = args === null ? new Uint8Array() : encode(schema, ["struct", args], values);
  const payload = random.below(2) === 0 ? valid : mutateBytes(valid, random);
  const procedure = random.below(10) === 0 ? random.below(500) : number;
  return encodeFrame({
    program: constants.REMOTE_PROGRAM,
    version: 1,
    procedure,
    type: constants.VIR_NET_CALL,
    serial,
    status: 0,
    payload,
  });
}

async function serve(chunks: Uint8Array[]): Promise<{ replies: Frame[]; err: string }> {
  const reader = new FrameReader();
  const replies: Frame[] = [];
  const input = async function* (): AsyncGenerator<Uint8Array> {
    yield* chunks;
  };
  const write = async (bytes: Uint8Array): Promise<void> => void replies.push(...reader.push(bytes));
  const { err } = await host.run(["libvirt-server"], { raw: { input, write, enterRawMode: () => null } });
  return { replies, err };
}

t.test("damaged arguments", async (t) => {
  const { replies, err } = await serve(Array.from({ length: ROUNDS }, (_, serial) => randomCall(serial)));
  t.same([err, replies.map(({ serial }) => serial)], ["", [...Array(ROUNDS).keys()]]);
  const errors = replies
    .filter(({ status }) => status === constants.VIR_NET_ERROR)
    .map(({ payload }) => decode(schema, ["struct", "NetMessageError"], payload) as NetMessageError);
  t.same(
    errors.filter(({ code }) => code === constants.VIR_ERR_INTERNAL_ERROR).map(({ message }) => message),
    [],
  );
  t.ok(errors.length > ROUNDS / 10 && errors.length < ROUNDS * 0.9, "some calls succeed, and some fail");
});

t.test("damaged frames", async (t) => {
  for (let round = 0; round < ROUNDS / 30; round++) {
    const { err } = await serve([mutateBytes(randomCall(0).subarray(0, 32), random), randomCall(1)]);
    t.match(err, /^$|^error: the input is not libvirt's protocol/);
  }
  t.match((await serve([Buffer.from("GET / HTTP/1.1\r\n")])).err, /not libvirt's protocol/);
});
