/** The form for a new pool. Its fields follow the settings of the chosen driver. */
import { asRoostError } from "../../base/errors.ts";
import { capitalize, formatList } from "../../base/text/words.ts";
import { formatBytes } from "../../base/units.ts";
import type { ListPoolSourcesResponse__Output as FoundSources } from "../../gen/roost/v1/discovery.ts";
import type { Pool__Output } from "../../gen/roost/v1/pool.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { POOL } from "../../model/resources/pool.ts";
import { appendMaturity, listPageNotes } from "../../model/features.ts";
import { getPoolDriver, POOL_DRIVERS } from "../../model/pool/drivers.ts";
import type { PoolDriver, PoolSetting, PoolSourceKind } from "../../model/pool/driver.ts";
import { read } from "../client/api.ts";
import { formatCommand, withInput } from "../format/shell-commands.ts";
import { choices, type Form, type FormField, listHostNames } from "./form.ts";
import { listPairs } from "./pairs.ts";

type Texts = Record<string, string>;

const SOURCE_NOUNS: Record<PoolSourceKind, string> = {
  disk: "Empty disk",
  lun: "Empty LUN",
  "volume-group": "Volume group",
  "thin-pool": "Thin pool",
  "zfs-pool": "ZFS pool",
};

export async function createPool(): Promise<Form> {
  const [{ pools }, found] = await Promise.all([
    read<ListPoolsResponse__Output>("/pools"),
    read<FoundSources>("/pool-sources").catch((error: unknown) => ({ sources: [], problems: [asRoostError(error).message] })),
  ]);
  const drivers = Object.entries(POOL_DRIVERS);
  // A directory's settings have fields and flags of their own.
  const isDir = ({ driver = "" }: Texts): boolean => "path" in getPoolDriver({ kind: driver }).settings;
  const settings = drivers.flatMap(([kind, driver]) => (isDir({ driver: kind }) ? [] : listSettingFields(kind, driver, pools, found)));
  const collect = (texts: Texts, isSecret: boolean): Texts =>
    Object.fromEntries(
      settings
        .filter(({ key, secret, field }) => secret === isSecret && texts[key] !== "" && field.isShown?.(texts))
        .map(({ key, name }) => [name, texts[key] ?? ""]),
    );
  const getPlace = (texts: Texts) => {
    const { path = "", nfs = "", shared, driver } = texts;
    return isDir(texts)
      ? { ...(path !== "" && { path }), ...(nfs !== "" && { nfs }), shared: nfs === "" && shared === "true" }
      : { driver };
  };
  return {
    title: "Create pool",
    about: POOL.description,
    fields: {
      name: { label: "Name", isNeeded: true },
      driver: { label: "Type", options: Object.fromEntries(drivers.map(([kind, { label }]) => [kind, appendMaturity(label, kind)])) },
      path: { label: "Directory", placeholder: "/srv/vms", help: "the same path on every node", isShown: isDir },
      nfs: {
        label: "NFS export (optional)",
        placeholder: "nas:/export/vms",
        help: ["roost mounts it on every node.", ...listPageNotes("how-to/pools#nfs")].join(" "),
        isShown: isDir,
      },
      shared: {
        label: "Shared: all nodes see the same files in this directory",
        value: "false",
        isCheckbox: true,
        isShown: (texts) => isDir(texts) && texts["nfs"] === "",
      },
      ...Object.fromEntries(settings.map(({ key, field }) => [key, field])),
      allowedNodes: {
        label: "Limited to nodes (optional)",
        help: "by default, all nodes use the pool",
        list: { of: "names", noun: "node", options: listHostNames() },
        flags: ["nodes"],
      },
    },
    call: (texts) => ({
      method: "POST",
      path: "/pools",
      body: {
        name: texts["name"],
        ...getPlace(texts),
        ...(listNodes(texts).length > 0 && { allowedNodes: listNodes(texts) }),
        ...(!isDir(texts) && { settings: collect(texts, false), secrets: collect(texts, true) }),
      },
    }),
    command(texts) {
      const { source, isRemote } = getPoolDriver({ kind: texts["driver"] ?? "" });
      const words = ["pool", "create", texts["name"] ?? ""];
      const nodes = listNodes(texts).join(",") || false;
      if (source)
        return formatCommand(words, {
          [source.flag.slice("--".length)]: collect(texts, false)[source.setting] ?? "",
          shared: isRemote,
          nodes,
        });
      const secrets = listPairs(collect(texts, true));
      const flags = { ...getPlace(texts), nodes, set: listPairs(collect(texts, false)), secretsFile: secrets.length > 0 && "-" };
      const command = formatCommand(words, flags);
      return secrets.length === 0 ? command : withInput(command, `${secrets.join("\n")}\n`);
    },
  };
}

function listNodes({ allowedNodes = "" }: Texts): string[] {
  return allowedNodes.match(/[^\s,]+/g) ?? [];
}

function listSettingFields(kind: string, driver: PoolDriver, pools: readonly Pool__Output[], found: FoundSources) {
  const settings = Object.entries(driver.settings).map(([name, setting]) => ({ ...setting, name, key: `${kind}-${name}` }));
  const backingKey = settings.find(({ refersTo }) => refersTo === "backing-pool")?.key ?? "";
  const backing = pools
    .filter((pool) => driver.checkBacking?.({ ...pool, kind: pool.driver }) === null)
    .toSorted((a, b) => Number(b.shared) - Number(a.shared));
  const pickers: Record<NonNullable<PoolSetting["refersTo"]>, Partial<FormField>> = {
    "backing-pool": { options: choices(backing.map(({ name }) => name)) },
    "storage-node": {
      label: "Storage node",
      help: "the VMs in this pool cannot use their disks while this node is down",
      options: choices(listHostNames()),
      isShown: (texts) => texts["driver"] === kind && backing.find(({ name }) => name === texts[backingKey])?.shared === false,
    },
  };
  return settings.flatMap(({ name, key, ...setting }) => {
    const field = { ...toField(kind, name, setting), ...(setting.refersTo && pickers[setting.refersTo]) };
    const typed = { name, key, secret: setting.isSecret === true, field };
    if (name !== driver.source?.setting) return typed;
    const picked = { ...typed, key: `${kind}-found`, field: { ...toSourcePicker(driver.source.kinds, found), isShown: field.isShown! } };
    const isShown = (texts: Texts): boolean => texts["driver"] === kind && texts[picked.key] === "";
    return [picked, { ...typed, field: { ...field, isShown } }];
  });
}

function toSourcePicker(kinds: readonly PoolSourceKind[], { sources, problems }: FoundSources): FormField {
  const options = sources
    .filter(({ kind, obstacle }) => kinds.includes(kind) && obstacle === "")
    .map(({ kind, name, sizeBytes, nodes }) => {
      // The LUNs of one array differ only at the end of their WWIDs.
      const label = `${SOURCE_NOUNS[kind]} ${kind === "lun" ? `…${name.slice(-10)}` : name}`;
      return [name, `${label} (${formatBytes(sizeBytes)}, on ${formatList(nodes)})`] as const;
    });
  return {
    label: "Storage",
    options: { ...Object.fromEntries(options), "": options.length > 0 ? "Other…" : "No unused storage was found" },
    help: problems.length > 0 ? "some nodes could not be inspected" : "roost formats only what is empty",
    isWide: true,
  };
}

function toField(kind: string, name: string, { about, label = capitalize(name), isOptional, isSecret }: PoolSetting): FormField {
  const [help = "", example] = about.split(", such as ");
  return {
    label: `${label}${isOptional ? " (optional)" : ""}`,
    help,
    ...(example !== undefined && { placeholder: example }),
    ...(!isOptional && { isNeeded: true }),
    ...(isSecret && { isSecret }),
    faults: new RegExp(`^${name}$`),
    isShown: (texts) => texts["driver"] === kind,
  };
}
