/** A host with a small cluster, whose files a release records and later versions must read. */
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { writeBootSectorDisk } from "../../../scripts/guest/boot-sector.ts";
import { BINARY } from "../../../scripts/lab/binary.ts";
import { type DebianHost, DebianHosts } from "../../../scripts/lab/debian.ts";
import type { Progress } from "../../../scripts/lab/paths.ts";
import { buildPackage } from "../../../scripts/package.ts";

/** The host's own address differs from run to run. */
export const LISTEN = "--listen 127.0.0.1";
export const GUEST_NAME = "sample-guest";

const SHOWN = [
  ..."vm node pool volume image network user task backup context".split(" ").map((noun) => `${noun} list`),
  "snapshot list web1",
  "backup store list",
  "cluster show",
  "version",
  "vm export web1",
  "backup create web1 --wait",
  "backup verify web1 --wait",
  "state backup /root/another-state",
];

/** Boots a host with this version's package, and no cluster. */
export async function bootHost(progress: Progress): Promise<{ host: DebianHost } & AsyncDisposable> {
  const base = await mkdtemp(join(tmpdir(), "roost-release-"));
  const all = await DebianHosts.make(base, 1, progress);
  const [host] = all.hosts as [DebianHost];
  const built = buildPackage({ binary: BINARY, folder: join(base, "shared"), quick: true });
  await host.boot();
  await host.type(`apt-get -y install --no-install-recommends /srv/shared/${basename(built)}`);
  return { host, [Symbol.asyncDispose]: () => all.remove() };
}

/** Leaves the backups and their keys in /srv/saved. */
export async function createSampleCluster(host: DebianHost): Promise<void> {
  await writeBootSectorDisk(host.path("/root/guest.raw"), GUEST_NAME);
  await host.type(`set -e; mkdir -p /srv/saved/store; cd /srv/saved
    roost up ${LISTEN}
    roost cluster recovery-key create --yes >recovery-key
    roost cluster recovery-key confirm --file recovery-key
    roost user create alice --role admin
    echo correct-horse-battery | roost user password alice
    roost image import guest /root/guest.raw --wait
    roost vm create web1 --image guest --cpus 1 --memory 16MiB --disk 2MiB --label tier=web --wait
    roost snapshot create web1 first --wait
    roost backup store create nas --path /srv/saved/store --encrypt
    roost backup store show-key nas >store-key
    roost backup store confirm-key nas --file store-key
    roost backup create web1 --wait
    roost vm stop web1 --force --yes --wait
    roost state backup state`);
}

/** Runs commands on the sample cluster, and returns a line with the type of each field that they print. */
export async function listJsonFields(host: DebianHost): Promise<string[]> {
  await host.type("mkdir -p ~/.config/roost && roost context create --user alice --out ~/.config/roost/sample.yaml");
  const lines: string[] = [];
  for (const command of SHOWN) lines.push(...describeFields(JSON.parse(await host.type(`roost ${command} -o json`)), `${command}: `));
  return [...new Set(lines)].toSorted();
}

/** Only the outer fields. Those below belong to API messages, which buf checks, and depend on the host. */
function describeFields(value: unknown, prefix: string): string[] {
  if (Array.isArray(value)) return value.flatMap((item) => describeFields(item, `${prefix}[]`));
  return Object.entries(value as object).map(([key, field]) => `${prefix}.${key} ${Array.isArray(field) ? "array" : typeof field}`);
}
