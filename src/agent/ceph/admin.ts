/** This node's connection to the cluster storage as Ceph's administrator. Only voters can read that key. */
import { decryptCephKey } from "../../cluster/secrets/resource-secrets.ts";
import type { Vault } from "../../cluster/secrets/vault.ts";
import type { Store } from "../../cluster/store.ts";
import { ADMIN_KEY, findCeph, formatMonitorHosts, MONITOR_KEY } from "../../model/ceph/ceph.ts";
import { CephClient } from "../../storage/ceph/client.ts";
import { formatKeyring } from "./config.ts";

export class CephAdmin {
  readonly #store: Pick<Store, "view">;
  readonly #vault: Pick<Vault, "canRead" | "open">;
  #current: { target: string; client: CephClient } | null = null;

  constructor(store: Pick<Store, "view">, vault: Pick<Vault, "canRead" | "open">) {
    this.#store = store;
    this.#vault = vault;
  }

  /** Null if there is no cluster storage, or this node cannot read its keys. Do not keep it: it is replaced when the monitors or the key change. */
  client(): CephClient | null {
    const view = this.#store.view();
    const ceph = this.#vault.canRead(view) ? findCeph(view) : null;
    const monitors = formatMonitorHosts(ceph?.monitors ?? []);
    const target = `${ceph?.fsid} ${monitors} ${ceph?.keys[ADMIN_KEY]?.generation}`;
    if (this.#current?.target !== target) this.close();
    if (ceph?.keys[ADMIN_KEY] === undefined) return null;
    this.#current ??= { target, client: new CephClient({ monitors, entity: ADMIN_KEY, key: this.readKey(ADMIN_KEY) }) };
    return this.#current.client;
  }

  /** @throws RoostError `precondition` if this node cannot read the keys */
  readKey(name: string): string {
    return decryptCephKey(this.#vault, this.#store.view(), name);
  }

  /** Gives Ceph the state's admin key. The monitors' key always works, because they read it from a file that their agents write. */
  async restoreKey(): Promise<void> {
    const monitors = formatMonitorHosts(findCeph(this.#store.view())!.monitors);
    const client = new CephClient({ monitors, entity: MONITOR_KEY, key: this.readKey(MONITOR_KEY) });
    const input = formatKeyring(ADMIN_KEY, this.readKey(ADMIN_KEY));
    await client.command({ prefix: "auth import" }, { input }).finally(() => client.close());
  }

  close(): void {
    this.#current?.client.close();
    this.#current = null;
  }
}
