/** What the API reaches on a node that has no agent behind it. A test replaces the hooks that it needs. */
import type { Hooks } from "../../../src/api/context.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { createClient } from "../../../src/base/rpc/client.ts";
import type { CloudDriver } from "../../../src/cloud/driver.ts";

const notHere = (): Promise<never> => Promise.reject(unavailable("injected", "not here"));

export const IDLE_HOOKS: Readonly<Hooks> = {
  lastEntry: () => Promise.resolve({ lastIndex: 0, lastTerm: 0 }),
  excludedInGeneration: () => null,
  snapshotTables: () => [],
  inspect: notHere,
  inspectRemote: notHere,
  inspectHost: notHere,
  inspectStorageHost: notHere,
  removeLeftover: notHere,
  probeNode: notHere,
  readRemoteClock: () => Promise.resolve(Date.now()),
  checkHostPort: () => Promise.resolve(null),
  checkPoolPath: () => Promise.resolve(null),
  backupStores: {
    check: ({ id, markerId }) => Promise.resolve(markerId || `marker-${id}`),
    probe: async () => {},
    readManifest: notHere,
  },
  files: { list: notHere, async *download() {} },
  openCloud: () => Promise.resolve({ check: async () => {}, close: async () => {} } as CloudDriver),
  findPublished: notHere,
  fencing: { validate: () => Promise.resolve([]), power: () => Promise.resolve("on") },
  checkDisks: (definitions) => Promise.resolve(definitions.map(() => [])),
  describeUnmanaged: notHere,
  async *readLog() {},
  usage: { node: () => null, vms: () => [], since: () => [] },
  autoscaling: { measure: () => Promise.resolve([]), findLoad: () => undefined },
  readFirewallHits: () => Promise.resolve(new Map()),
  checkComponents: () => Promise.resolve([]),
  listControllers: () => [],
  sendAlert: async () => {},
  runs: () => Promise.resolve({ runs: [], sinceMs: 0, lost: 0 }),
  nodeClient: () => createClient({ endpoints: ["/nowhere.sock"] }),
  readdress: async () => {},
  consoles: { async *serial() {}, screen: notHere },
  guests: null,
  async *readFile() {},
  async *exportVm() {},
  upload: () => Promise.resolve(0),
  imports: { describe: notHere, inspect: notHere, permit: notHere },
  exportVolume: notHere,
  syncReplica: notHere,
  serveStorage: notHere,
  receiveMigration: () => {},
  stopAgent: async () => {},
  upgrades: { receive: ({ size }) => Promise.resolve(size), plan: notHere, begin: notHere, last: () => Promise.resolve(null) },
};
