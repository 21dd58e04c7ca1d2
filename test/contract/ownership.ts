/** What every pool driver must do about storage that somebody else has, or had (docs/design/pool-ownership.md). It is part of ./pool.ts. */
import { randomUUID } from "node:crypto";
import type { Test } from "tap";
import { waitFor } from "../../scripts/lab/lab.ts";
import type { Pool } from "../../src/model/pool/pool.ts";
import type { OwnerProblem } from "../../src/storage/ownership.ts";
import type { OpenOptions, StoragePool } from "../../src/storage/pool.ts";
import { faultOf } from "../storage/support.ts";

export type RivalOptions = Pick<OpenOptions, "nodeId" | "mayInitialise" | "takeOver">;

export interface OwnershipUnderTest {
  /** `refused`: the storage has one owner. `separated`: several pools can share it, and none sees another's volumes. */
  rivals: "refused" | "separated";
  /** Opens the storage of `owner` with another row, or as another node. The node of `owner` is a member, but no other pool is known. */
  openRival(t: Test, row: Pool, options: RivalOptions, owner: StoragePool): Promise<StoragePool>;
  /** Describes what a pool may have changed on the rivals' host, such as files, mappings and keys. */
  readHost(t: Test): Promise<unknown>;
}

const RAW = { format: "raw", sizeBytes: 2 ** 20 } as const;

export async function ownershipContract(
  t: Test,
  name: string,
  open: (t: Test) => Promise<StoragePool>,
  under: OwnershipUnderTest,
): Promise<void> {
  /** The rival is allowed to format the storage, and has been told to take it over if `takeOver` says so. */
  const meet = async (t: Test, owner: StoragePool, row: Pool, takeOver: boolean): Promise<OwnerProblem | null> => {
    await owner.create("kept.raw", RAW, { confirm: null });
    const host = await under.readHost(t);
    const openRival = () => under.openRival(t, row, { nodeId: "rival", mayInitialise: true, takeOver }, owner);
    const rival = await openRival();
    if (under.rivals === "separated") {
      t.same(await rival.list(), []);
      t.equal(await rival.delete("kept.raw"), false);
    } else {
      t.match(await rival.status(), { available: false });
      t.match(await faultOf(rival.create("new.raw", RAW, { confirm: null })), { kind: "unavailable" });
      t.match(await faultOf(rival.delete("kept.raw")), { kind: "unavailable" });
      t.same(await under.readHost(t), host, "it has looked before it changed the host");
    }
    // A pool on an emulated host has its fields as they were when it was opened.
    const { ownerProblem } = await openRival();
    await rival.forget();
    await rival.forget();
    t.same(await under.readHost(t), host, "it leaves the host as it was");
    await waitFor("the owner", async () => (await owner.status()).available, 60_000);
    t.match(await owner.list(), [{ name: "kept.raw" }]);
    await t.resolves(owner.create("more.raw", RAW, { confirm: null }), "the owner can still write");
    return ownerProblem;
  };

  await t.test(`${name}: another cluster's pool leaves the storage alone`, async (t) => {
    const owner = await open(t);
    const problem = await meet(t, owner, { ...owner.pool, id: randomUUID() }, false);
    t.match(problem, under.rivals === "refused" ? { text: /another cluster/ } : null);
  });

  await t.test(`${name}: a local pool has one node, whatever another one is told`, async (t) => {
    const owner = await open(t);
    if (owner.pool.shared) return t.pass("all nodes own a shared pool");
    t.match(await meet(t, owner, owner.pool, true), { use: "active", text: /in use by node/ });
  });
}
