/** What the CLI needs from higher layers. Each is loaded only when it is called, so the CLI starts quickly and the keeper stays small. */
import { ignore } from "./base/failures.ts";
import { requireServerPlatform } from "./base/platform.ts";
import type { Handlers } from "./cli/handlers.ts";

/** For modules that work on this host as a node. Elsewhere, even loading them may fail. */
function loadServer<Module>(load: () => Promise<Module>): Promise<Module> {
  requireServerPlatform();
  return load();
}

export const HANDLERS: Handlers = {
  up: async (options) => (await loadServer(() => import("./daemon/startup/up.ts"))).up(options),
  join: async (token, options) => (await loadServer(() => import("./daemon/startup/up.ts"))).joinWithToken(token, options),
  daemon: async (options) => (await loadServer(() => import("./daemon/startup/up.ts"))).daemon(options),
  keeper: async (words) => (await loadServer(() => import("./daemon/keeper.ts"))).keeperMain(words),
  async readAgentPhase(data) {
    const { findRunningAgent } = await loadServer(() => import("./daemon/startup/pid-file.ts"));
    return (await findRunningAgent(data).catch(ignore("EACCES", null)))?.phase ?? null;
  },
  waitForAgentExit: async (...args) => (await loadServer(() => import("./daemon/startup/pid-file.ts"))).waitForAgentExit(...args),
  install: async () => (await loadServer(() => import("./daemon/systemd/install.ts"))).install(),
  uninstall: async (options) => (await loadServer(() => import("./daemon/systemd/install.ts"))).uninstall(options),
  upgrade: async (...args) => (await loadServer(() => import("./daemon/upgrade/upgrade.ts"))).upgradeLocalNode(...args),
  watchStagedRelease: async (data) => (await loadServer(() => import("./daemon/upgrade/switch/watcher.ts"))).watchStagedRelease(data),
  planUpgrade: async (file, data) => (await loadServer(() => import("./daemon/upgrade/upgrade.ts"))).planUpgrade(file, data),
  verifyRelease: async (sha256, signature) => {
    const { releaseKeyDirectory, verifyRelease } = await loadServer(() => import("./daemon/upgrade/verify-release.ts"));
    await verifyRelease(sha256, signature, releaseKeyDirectory(process.env));
  },
  inspectRelease: async (path) => (await loadServer(() => import("./daemon/upgrade/program-file.ts"))).inspectRelease(path),
  findLocalNodeId: async (data) =>
    (await (await loadServer(() => import("./cluster/joining/identity.ts"))).readIdentity(data))?.identity.nodeId ?? null,
  superviseUpgrade: async (data, pid) => (await loadServer(() => import("./daemon/upgrade/resume.ts"))).superviseUpgrade(data, pid),
  openToSend: async (path) => (await import("./daemon/upgrade/program-file.ts")).openToSend(path),
  packVmdk: async (path) => (await import("./storage/import/pack-vmdk.ts")).packVmdk(path),
  readImport: async (path, options) => (await import("./offline/read-import.ts")).readImport(path, options),
  installProvider: async (directory) => (await import("./compat/terraform/install.ts")).installProvider(directory),
  serveProvider: async (io) => (await import("./compat/terraform/server.ts")).serveProvider(io),
  licenses: async () => (await import("./web/ui-assets.ts")).readLicenses(),
  docs: async () => (await import("./web/ui-assets.ts")).readDocPages(),
  level: async () => (await import("./state/feature-levels.ts")).PROGRAM_LEVEL,
  recover: async (options) => (await loadServer(() => import("./offline/recover.ts"))).recover(options),
  rejoin: async (options) => (await loadServer(() => import("./offline/rejoin.ts"))).rejoin(options),
  checkHost: async (flags) => (await loadServer(() => import("./daemon/startup/up.ts"))).checkHost(flags),
  readLog: async (flags, lines, signal) => {
    const config = (await import("./model/node/config.ts")).resolveConfig({ env: process.env, flags }).values;
    return await Array.fromAsync(
      (await loadServer(() => import("./daemon/systemd/logs.ts"))).readLogs(config, { lines, follow: false }, signal),
    );
  },
  readdress: async (options) => (await loadServer(() => import("./offline/readdress.ts"))).readdress(options),
  restore: async ({ flags, ...options }) => {
    const { resolveConfig } = await import("./model/node/config.ts");
    const config = resolveConfig({ env: process.env, flags }).values;
    const { requireDataDirTrusted, requireNoForeignFiles } = await loadServer(() => import("./daemon/host/data-directory.ts"));
    await requireDataDirTrusted(config.data);
    await requireNoForeignFiles(config.data);
    return (await loadServer(() => import("./offline/restore.ts"))).restore({ ...options, config });
  },
  schedulerPlan: async (files) => (await import("./offline/scheduler.ts")).schedulerPlan(files),
  schedulerExplain: async (files, question) => (await import("./offline/scheduler.ts")).schedulerExplain(files, question),
  schedulerReplay: async (files, options) => (await import("./offline/scheduler.ts")).schedulerReplay(files, options),
  schedulerRebalance: async (cluster, options) => (await import("./offline/scheduler.ts")).schedulerRebalance(cluster, options),
  schedulerWhatIf: async (cluster, script) => (await import("./offline/scheduler.ts")).schedulerWhatIf(cluster, script),
  testPlugin: async (program, options) => (await loadServer(() => import("./offline/driver-test.ts"))).testPlugin(program, options),
  inventory: async (session, options) => (await import("./compat/ssh/inventory.ts")).buildInventory(session, options),
  sshConfig: async (session, options) => (await import("./compat/ssh/hosts.ts")).buildSshConfig(session, options),
  libvirtUri: async (session, options) => (await import("./compat/libvirt/uri.ts")).createLibvirtUri(session, options),
  serveLibvirt: async (...args) => (await import("./compat/libvirt/server.ts")).serveLibvirt(...args),
};
