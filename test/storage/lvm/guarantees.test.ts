/** What an array must promise, with a stand-in for `sg_persist`. The emulated tests ask Linux's targets. */
import { readFile, writeFile } from "node:fs/promises";
import t from "tap";
import { asRoostError } from "../../../src/base/errors.ts";
import { ArrayGuarantees, SCRATCH_KEY } from "../../../src/storage/lvm/guarantees.ts";
import { toKey } from "../../../src/storage/lvm/lock.ts";
import { ScsiLun } from "../../../src/storage/lvm/scsi.ts";

const OWN_KEY = toKey("a", 1);
/** Exit codes of sg3_utils. */
const CONFLICT = 24;
const ILLEGAL_REQUEST = 5;
const dir = t.testdir();
process.env["PATH"] = `${dir}:${process.env["PATH"]}`;

async function openArray({ preempt = `exit ${CONFLICT}`, capabilities = "echo '(PTPL_A): 1'", keys = [OWN_KEY, toKey("b", 2)] }) {
  const script = `#!/bin/sh
    case $3 in
      --read-keys) printf '    0x%s\\n' ${keys.join(" ")};;
      --report-capabilities) ${capabilities};;
      --preempt-abort) echo "$5" >>${dir}/preempted; ${preempt};;
    esac`;
  await writeFile(`${dir}/sg_persist`, script, { mode: 0o755 });
  await writeFile(`${dir}/preempted`, "");
  return new ArrayGuarantees({ name: "san" }, new ScsiLun({ wwid: "36001", key: OWN_KEY, wrapper: [] }), OWN_KEY);
}

await t.test("preempt and abort is probed once, with a key that no node has", async (t) => {
  const array = await openArray({});
  await array.require();
  await array.require();
  t.equal(await readFile(`${dir}/preempted`, "utf8"), `--param-sark=${SCRATCH_KEY}\n`);
  await t.rejects((await openArray({ keys: [OWN_KEY, SCRATCH_KEY] })).require(), /has registered the key/);
  t.equal(await readFile(`${dir}/preempted`, "utf8"), "");
});

await t.test("an array without it is refused, whatever the admin accepts", async (t) => {
  const array = await openArray({ preempt: `exit ${ILLEGAL_REQUEST}` });
  array.pool = { name: "san", allowVolatileReservations: true };
  await t.rejects(array.require(), /refuses "preempt and abort"/);
  await t.rejects((await openArray({ keys: [toKey("b", 2)] })).require(), /cut this one off/, "an evicted node's probe proves nothing");
});

await t.test("volatile reservations need consent, and so do those of an array that does not say", async (t) => {
  for (const capabilities of ["echo '(PTPL_A): 0'", `exit ${ILLEGAL_REQUEST}`]) {
    const array = await openArray({ capabilities });
    t.match(await array.require().catch(asRoostError), { hint: /`roost pool set san --allow-volatile-reservations`/ });
    array.pool = { name: "san", allowVolatileReservations: true };
    await t.resolves(array.require());
  }
});
