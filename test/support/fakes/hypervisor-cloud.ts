/** Adds to a cloud in memory what vSphere has: VMs that are not the cluster's, sizes, snapshots, and the bar of a move home. */
import { precondition } from "../../../src/base/errors.ts";
import type { CloudDriver } from "../../../src/cloud/driver.ts";
import type { CloudVm } from "../../../src/model/cloud/cloud.ts";
import { newInstanceSpec } from "../../contract/cloud.ts";
import { FakeCloud, type FakeInstance } from "./cloud.ts";
import { createInventory } from "./inventory.ts";

export class FakeHypervisor extends FakeCloud {
  /** The keys of each instance's snapshots, by its id. */
  readonly snapshots = new Map<string, string[]>();
  readonly reverts: string[] = [];
  /** The generation that has barred an instance, by its id. */
  readonly bars = new Map<string, number>();
  /** How often each instance has run, by its id. */
  readonly #runs = new Map<string, number>();
  readonly #listVms: () => CloudVm[];

  constructor(clock: ConstructorParameters<typeof FakeCloud>[0], listVms: () => CloudVm[]) {
    super(clock);
    this.#listVms = listVms;
  }

  /** A VM that the cluster has not created. */
  addForeignVm(name: string, state: "running" | "stopped", memoryMib = 128): FakeInstance {
    const instance = this.launch(newInstanceSpec({ name, memoryMib, generation: -1 }));
    this.setState(instance, state);
    return instance;
  }

  override setState(instance: FakeInstance, state: FakeInstance["state"]): void {
    if (state === "pending" && this.bars.has(instance.id)) throw precondition("injected", "the host does not have enough CPU");
    if (state === "running") this.#runs.set(instance.id, (this.#runs.get(instance.id) ?? 0) + 1);
    super.setState(instance, state);
  }

  override open(secret: string): CloudDriver {
    const driver = super.open(secret);
    const get = async (id: string): Promise<FakeInstance> => (await driver.list(), this.instances.find((one) => one.id === id)!);
    const keys = (id: string): string[] => this.snapshots.get(id) ?? this.snapshots.set(id, []).get(id)!;
    return {
      ...driver,
      list: async () => {
        const known = new Set(this.#listVms().map(({ instance }) => instance.id));
        return (await driver.list()).filter(({ id, generation }) => generation >= 0 || known.has(id));
      },
      prepareStart: async (id, { generation }, size) => {
        const { spec } = await get(id);
        if (generation <= (this.bars.get(id) ?? -1)) throw precondition("injected", "the VM is moving home");
        this.bars.delete(id);
        Object.assign(spec, size);
      },
      snapshots: {
        create: async (id, key) => void (await get(id), keys(id).includes(key) || keys(id).push(key)),
        readContentId: async (id) => String(this.#runs.get(id)),
        revert: async (id, key) => void (this.setState(await get(id), "stopped"), this.reverts.push(key)),
        delete: async (id, key) => {
          await get(id);
          this.snapshots.set(
            id,
            keys(id).filter((one) => one !== key),
          );
        },
      },
      inventory: createInventory(() =>
        this.alive.map(({ id, state, spec }) => ({ ...spec, id, state: state === "running" ? state : "stopped" })),
      ),
    };
  }
}
