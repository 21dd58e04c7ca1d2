/**
 * Says which slow tests a change concerns. Each slow test names its areas in a line such as `// @area backup`, and each area lists its sources here.
 * Imports cannot tell, because almost every slow test runs the whole product. So this is an estimate, and a release runs everything.
 */
import { posix } from "node:path";

/** A feature has the same name in each layer. */
const feature = (...names: string[]): string[] =>
  names.map((name) => `src/{{*,cli/commands,ui/pages}/${name}/**,daemon/{,parts/}${name}*.ts}`);
const resources = (...names: string[]): string[] => names.map((name) => `src/model/resources/${name}*.ts`);

/** One of these that no area lists belongs to `core`, so a new directory is never left untested. */
const SHARED_SOURCES = ["src/**", "scripts/{lab,guest}/**", "test/support/real/**", "package-lock.json"];
/** Every operation on a VM passes through these. */
const VM_RUNTIME = ["src/agent/vm/{executor,operations,pass,reconcile}.ts", "src/hypervisor/libvirt/rpc/**"];

/** Glob patterns, relative to the repository. A file may belong to several areas. */
export const SOURCES_BY_AREA = {
  /** A cross-section of the slow tests, for what all features share. */
  core: ["proto/**", ...VM_RUNTIME],
  vm: [...feature("vm", "guest-agents"), "src/hypervisor/*.ts", "src/hypervisor/libvirt/**"],
  migration: [...VM_RUNTIME, ...feature("migration", "transfer"), "src/**/*migrat*"],
  plugin: ["src/hypervisor/{script,contract}/**", "src/offline/driver-test.ts", "examples/plugins/**", "test/support/real/xen-host.ts"],
  kvm: [
    "src/hypervisor/libvirt/{acceleration,kvm-probe,host-devices,limits,file-ownership}.ts",
    "scripts/machine/**",
    "test/support/real/{kvm-hosts,debian-machine}.ts",
  ],
  ha: [
    ...VM_RUNTIME,
    ...feature("fencing"),
    ...feature("ha", "keeper", "runs"),
    "src/fencing/**",
    "src/hypervisor/process/**",
    "test/support/drill/**",
  ],
  access: [...feature("access"), "src/api/auth/**", "test/support/real/directories.ts"],
  task: feature("task", "jobs"),
  cluster: [
    "src/daemon/{,parts/}consensus*.ts",
    "src/{raft,cluster}/**",
    ...feature("cluster"),
    "src/daemon/readdress.ts",
    "src/offline/{readdress,recover*,rejoin,restore}.ts",
  ],
  maintenance: [
    "src/daemon/upgrade/**",
    "src/**/{drain,reboot,upgrade,feature-level}*",
    "test/fixtures/releases/**",
    "test/support/releases/**",
  ],
  install: [
    "src/daemon/{host,startup,systemd}/**",
    "scripts/{bundle,package}{.ts,/**}",
    "{bin/roost,package.json,pkg.config.json,scripts/prepare.sh}",
    "docs/{tutorial.md,first-week/*,how-to/install.md}",
  ],
  "self-test": [...feature("self-test")],
  volume: [
    "src/hypervisor/**/disk-mirrors.ts",
    "docs/how-to/restore.md",
    ...resources("pool"),
    ...feature("volume", "pool", "image", "snapshot", "replica"),
    "src/agent/vm/disks/**",
    "src/storage/*.ts",
    "src/storage/{dir,copy,images}/**",
  ],
  block: ["src/storage/{block,lvm,lvm-thin,zfs}/**", "test/support/real/{block-lab,san}.ts"],
  rbd: [
    "src/hypervisor/libvirt/secrets.ts",
    "src/daemon/parts/iscsi.ts",
    "src/storage/{rbd,iscsi}/**",
    "src/storage/ceph/**",
    "test/support/real/{ceph,iscsi}.ts",
  ],
  ceph: [
    ...feature("ceph"),

    "docs/how-to/recovery.md",
    "test/support/real/{cluster-storage,storage-*}.ts",
  ],
  backup: [
    "src/hypervisor/libvirt/block-pull.ts",
    ...resources("backup"),
    ...feature("backup", "capture"),
    "src/hypervisor/**/backups.ts",
    "src/daemon/parts/restores.ts",
  ],
  import: [...feature("import"), "src/offline/read-import.ts"],
  network: [
    ...resources("network", "firewall", "peering", "port-forward"),
    "src/network/*.ts",
    "src/network/{firewall,rules}/**",
    ...feature("network"),
  ],
  edge: [...resources("certificate", "cluster-address", "floating-ip", "load-balancer", "nat-gateway", "vpn"), ...feature("edge")],
  service: [...feature("service"), "src/daemon/parts/autoscale.ts", "examples/{nginx-farm,grid-engine}/**"],
  cloud: [...resources("cloud"), "src/cloud/**", ...feature("cloud"), "docs/how-to/clouds.md"],
  compat: [
    "src/compat/**",
    ...feature("opennebula"),
    "proto/**",
    "examples/{terraform,opennebula}/**",
    "docs/how-to/{automation,other-clients}.md",
  ],
  web: ["src/daemon/parts/web.ts", "docs/{monitoring/**,how-to/monitoring.md}", "src/{ui,web}/**", "scripts/ui.ts"],
  tester: ["test/tester/**"],
} as const satisfies Record<string, readonly string[]>;

export type Area = keyof typeof SOURCES_BY_AREA;
export const AREAS = Object.keys(SOURCES_BY_AREA) as Area[];

/** A test file concerns only itself. */
export const TEST_FILE = /\.(test|bench|soak)\.ts$/;

export function isArea(name: string): name is Area {
  return Object.hasOwn(SOURCES_BY_AREA, name);
}

/** The names in a test file's `// @area` line, known or not. */
export function parseAreaNames(source: string): string[] {
  return /^\/\/ @area (.+)$/m.exec(source)?.[1]?.split(/[ ,]+/) ?? [];
}

/** Matching all files takes half a second, and a run does it each time that it records results. */
const areasByPath = new Map<string, readonly Area[]>();

/** The areas whose sources include this file. */
export function findAreas(path: string): readonly Area[] {
  if (!areasByPath.has(path)) areasByPath.set(path, matchAreas(path));
  return areasByPath.get(path)!;
}

function matchAreas(path: string): Area[] {
  if (TEST_FILE.test(path)) return [];
  const matches = (pattern: string): boolean => posix.matchesGlob(path, pattern);
  const areas = AREAS.filter((area) => SOURCES_BY_AREA[area].some(matches));
  return areas.length === 0 && SHARED_SOURCES.some(matches) ? ["core"] : areas;
}
