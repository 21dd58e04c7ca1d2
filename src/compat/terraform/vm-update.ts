/** Builds the new definition of an existing VM. Terraform identifies disks and NICs by position, which must never mix up their data. */
import { isDeepStrictEqual } from "node:util";
import { invalid } from "../../base/errors.ts";
import { isObject } from "../../base/text/input-shape.ts";
import type { Values } from "../../model/resource-fields.ts";
import { findFreeTarget } from "../../model/vm/validate-disks.ts";
import type { DiskDefinition } from "../../model/vm/vm.ts";
import type { Applied } from "./resource-type.ts";
import { getChild, isContainer, isUnknown } from "./values.ts";

/** These describe a disk's data. They follow the cluster, which may have moved or grown the disk, unless the configuration changes them. */
const DATA_ATTRIBUTES = ["pool", "source", "size", "clone", "format", "volume_id", "policy"];

interface DiskMatch {
  /** The target of the existing disk. */
  target: unknown;
  /** Its configuration at the last apply. */
  previous: Values | undefined;
}

export function listObjects(values: unknown, name: "disks" | "nics"): Values[] {
  const list = getChild(values, name);
  return Array.isArray(list) ? list.map((item) => (isContainer(item) ? item : {})) : [];
}

/** What the configuration omits is reset, except for disks, addresses and what the VM has inherited from a template. */
export function buildDefinition(config: Values, current: Values, applied: Applied | null): Values {
  const isInherited = config["template"] !== null;
  const base = isInherited ? (inherit(config, current, applied?.config) as Values) : config;
  const keepsDisks = isUnknown(config["disks"]) || (config["disks"] ?? getChild(applied?.config, "disks")) === null;
  // A VM that is created from an image gets cloud-init by default, but the new definition names only the image's file.
  const hasImage = listObjects(keepsDisks ? current : config, "disks").some(({ image }) => image !== null);
  return {
    ...base,
    context: base["context"] ?? (hasImage && current["context"] !== null ? {} : null),
    vdc: config["vdc"] ?? current["vdc"],
    disks: keepsDisks
      ? listObjects(current, "disks").map((disk) => ({ ...disk, image: null }))
      : buildDisks(config, current, applied, isInherited),
    ...(Array.isArray(config["nics"]) && { nics: buildNics(config, current, isInherited) }),
  };
}

/** Keeps the current values that have never been in the configuration. */
function inherit(config: unknown, current: unknown, previous: unknown): unknown {
  if (config === null && (previous ?? null) === null) return current;
  if (!isObject(current) || !(config === null || (isContainer(config) && isObject(config)))) return config;
  const keys = Object.keys({ ...current, ...config });
  const entries = keys.map((key) => [key, inherit(getChild(config, key), getChild(current, key), getChild(previous, key))]);
  return Object.fromEntries(entries.filter(([, value]) => value !== null));
}

function buildDisks(config: Values, current: Values, applied: Applied | null, isInherited: boolean): Values[] {
  const [wanted, present] = [listObjects(config, "disks"), listObjects(current, "disks")];
  const matches = matchDisks(wanted, applied ?? { config: {}, remote: current });
  const taken = [...present, ...wanted].filter(({ target }) => typeof target === "string");
  const isRemoving = present.some(({ target }) => !matches.some((match) => match?.target === target));
  return wanted.map((disk, i) => {
    const existing = present.find(({ target }) => target === (matches[i]?.target ?? disk["target"]));
    if (existing !== undefined) return updateDisk(disk, existing, matches[i]?.previous, isInherited);
    if (disk["target"] !== null || !isRemoving) return disk;
    // The cluster would choose the target of a removed disk, and so keep that disk's data.
    const bus = disk["bus"] ?? ((disk["device"] ?? disk["type"]) === "cdrom" ? "sata" : "virtio");
    taken.push({ ...disk, target: findFreeTarget(taken as unknown as DiskDefinition[], bus as DiskDefinition["bus"]) });
    return taken.at(-1)!;
  });
}

function updateDisk(disk: Values, existing: Values, previous: Values | undefined, isInherited: boolean): Values {
  const { target } = existing;
  // A CD, or a file that is used in place, has no data of its own.
  const isReplaced = existing["volume_id"] === null && (disk["image"] ?? disk["source"] ?? disk["size"]) !== null;
  if (isReplaced) return { ...disk, target, ...(disk["source"] !== null && { image: null }) };
  const isUnchanged = (name: string): boolean => disk[name] === null || isDeepStrictEqual(disk[name], previous?.[name]);
  const kept = Object.fromEntries(DATA_ATTRIBUTES.filter(isUnchanged).map((name) => [name, existing[name]]));
  // The image may have been deleted since the disk was copied from it.
  const origin = isUnchanged("image") || disk["source"] !== null ? { image: null } : { source: null };
  return { ...(isInherited ? (inherit(disk, existing, previous) as Values) : disk), ...kept, ...origin, target };
}

/** Finds the disk of the last apply that each configured disk stands for. Undefined for a new disk. */
function matchDisks(wanted: readonly Values[], { config, remote }: Applied): (DiskMatch | undefined)[] {
  const [before, disks] = [listObjects(config, "disks"), listObjects(remote, "disks")];
  const found: (number | undefined)[] = wanted.map(() => undefined);
  const assign = (isSame: (disk: Values, i: number, k: number) => boolean): void => {
    for (const [i, disk] of wanted.entries()) {
      const k = found[i] ?? disks.findIndex((_, other) => !found.includes(other) && isSame(disk, i, other));
      if (k >= 0) found[i] = k;
    }
  };
  const isAnonymous = (disk: Values): boolean => disk["target"] === null && disk["volume_id"] === null;
  const count = (list: readonly Values[], disk: Values): number => list.filter((other) => isDeepStrictEqual(other, disk)).length;
  const isOwn = (k: number): boolean => getChild(before[k], "volume_id") === null;
  assign(({ target }, _i, k) => target === disks[k]?.["target"]);
  assign(
    ({ target, volume_id: id }, _i, k) => target === null && id !== null && [before[k], disks[k]].some((one) => one?.["volume_id"] === id),
  );
  const isReordered = wanted.every((disk) => count(wanted, disk) === count(before, disk));
  if (wanted.length !== disks.length || isReordered) {
    assign((disk, i, k) => i === k && isDeepStrictEqual(disk, before[k]));
    assign((disk, _i, k) => isDeepStrictEqual(disk, before[k]));
  }
  const isInOrder = wanted.length >= disks.length && found.every((k, i) => (k ?? i) === i);
  if (isInOrder) assign((disk, i, k) => i === k && isAnonymous(disk) && isOwn(k));
  const unsure = wanted.findIndex((disk, i) => found[i] === undefined && isAnonymous(disk));
  const left = disks.filter((_, k) => !found.includes(k) && isOwn(k)).map(({ target }) => String(target));
  if (unsure >= 0 && left.length > 0)
    throw invalid(`disks[${unsure}].target`, `is required, because this could be a new disk or ${left.join(" or ")}`);
  return found.map((k) => (k === undefined ? undefined : { target: disks[k]?.["target"], previous: before[k] }));
}

/** True if a disk with its own data is to be copied from another image or source. */
export function hasNewOrigin(config: Values, applied: Applied): boolean {
  const [wanted, disks] = [listObjects(config, "disks"), listObjects(applied.remote, "disks")];
  return matchDisks(wanted, applied).some((match, i) => {
    const existing = disks.find(({ target }) => target === match?.target);
    const [origin, before] = [wanted[i], match?.previous].map((disk) => getChild(disk, "image") ?? getChild(disk, "source"));
    return (
      getChild(existing, "volume_id") !== null && origin !== null && before !== null && ![before, existing?.["source"]].includes(origin)
    );
  });
}

/** A NIC keeps the addresses that it has in its network, even if an earlier NIC is removed. */
function buildNics(config: Values, current: Values, isInherited: boolean): Values[] {
  const wanted = listObjects(config, "nics");
  const isNamed = (nic: Values): boolean => wanted.some(({ ip, mac }) => (ip !== null && ip === nic["ip"]) || mac === nic["mac"]);
  const free = listObjects(current, "nics").filter((nic) => !isNamed(nic));
  return wanted.map((nic, i) => {
    const model = nic["model"] ?? (isInherited ? getChild(listObjects(current, "nics")[i], "model") : null);
    const link = nic["network"] ?? nic["bridge"];
    const k = (nic["ip"] ?? nic["mac"]) === null ? free.findIndex(({ network, bridge }) => (network ?? bridge) === link) : -1;
    const [same] = k < 0 ? [] : free.splice(k, 1);
    return { ...nic, model, ...(same && { ip: same["ip"], mac: same["mac"] }) };
  });
}
