/** What the API reaches on a node that has no agent behind it. A test replaces the subsystems that it needs. */
import { EMPTY_MEMBERSHIP } from "../../../src/model/cluster/membership.ts";
import { unavailable } from "../../../src/base/errors.ts";
import { createClient } from "../../../src/base/rpc/client.ts";
import type { CloudDriver } from "../../../src/cloud/driver.ts";
import type { Subsystems } from "../../../src/api/subsystems.ts";
import type { NodeDialer } from "../../../src/cluster/node-calls.ts";

const notHere = (): Promise<never> => Promise.reject(unavailable("injected", "not here"));

export function createIdleDialer(): NodeDialer {
  return { connect: () => createClient({ endpoints: ["/nowhere.sock"] }), inspect: notHere, readClock: () => Promise.resolve(Date.now()) };
}

export function createIdleSubsystems(): Subsystems {
  return {
    consensus: {
      lastEntry: () => Promise.resolve({ lastIndex: 0, lastTerm: 0 }),
      excludedInGeneration: () => null,
      snapshotTables: () => [],
      getPosition: () => ({ index: 0, term: 0, membership: EMPTY_MEMBERSHIP }),
    },
    daemon: {
      checkComponents: () => Promise.resolve([]),
      listControllers: () => [],
      async *readLog() {},
      readdress: async () => {},
      stop: async () => {},
      shutdown: { local: null, isExiting: false, beginWithoutQuorum: () => Promise.resolve(false) },
    },
    upgrades: { receive: ({ size }) => Promise.resolve(size), plan: notHere, begin: notHere, last: () => Promise.resolve(null) },
    host: {
      discover: notHere,
      inspectStorage: notHere,
      checkPoolPath: () => Promise.resolve(null),
      checkPort: () => Promise.resolve(null),
      confirmRules: (revision) => Promise.resolve(revision),
      readFirewallHits: () => Promise.resolve(new Map()),
      probe: notHere,
    },
    vms: {
      inspect: notHere,
      removeLeftover: notHere,
      checkDisks: (definitions) => Promise.resolve(definitions.map(() => [])),
      describeUnmanaged: notHere,
      listRuns: () => Promise.resolve({ runs: [], sinceMs: 0, lost: 0 }),
      async *export() {},
      receiveMigration: () => {},
    },
    consoles: { async *serial() {}, screen: notHere },
    guests: null,
    volumes: {
      async *read() {},
      upload: () => Promise.resolve(0),
      dropUpload: notHere,
      export: notHere,
      serveIscsi: notHere,
      syncReplica: notHere,
    },
    imports: { describe: notHere, inspect: notHere, permit: notHere },
    backupStores: {
      check: ({ id, markerId }) => Promise.resolve(markerId || `marker-${id}`),
      probe: async () => {},
      recoverKey: () => Promise.resolve(null),
      readManifest: notHere,
    },
    files: { list: notHere, async *download() {} },
    usage: { node: () => null, vms: () => [], since: () => [], detailsSince: () => new Map() },
    space: { latest: () => [], read: () => Promise.resolve([]), readGrowth: () => Promise.resolve(null) },
    autoscaling: { measure: () => Promise.resolve([]), findLoad: () => undefined },
    fencing: { validate: () => Promise.resolve([]), power: () => Promise.resolve("on") },
    external: {
      openCloud: () => Promise.resolve({ check: async () => {}, close: async () => {} } as CloudDriver),
      findPublished: notHere,
      sendAlert: async () => {},
    },
  };
}
