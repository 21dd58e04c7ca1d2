/** The XML of backups and checkpoints, and what they need to know about a domain's disks. */
import type { BackupDisk } from "../../backups.ts";
import { childElements, diskTarget, type Element, findChild, getAttributes, parseDomain, parseXml, tagName, writeXml } from "./elements.ts";

export interface DomainDisk {
  target: string;
  /** Empty unless it is a file or a block device. */
  path: string;
  format: string;
  /** What libvirt may call it in QEMU. Newer versions give a raw disk no format node. */
  nodeNames: string[];
  hasBacking: boolean;
  isMirrored: boolean;
}

export function readDomainDisks(xml: string): DomainDisk[] {
  const disks = childElements(findChild(parseDomain(xml), "devices")).filter((device) => tagName(device) === "disk");
  return disks.map((disk) => {
    const source = getAttributes(findChild(disk, "source"));
    return {
      target: diskTarget(disk),
      path: source["@_file"] ?? source["@_dev"] ?? "",
      format: getAttributes(findChild(disk, "driver"))["@_type"] ?? "",
      nodeNames: ["format", "storage"].map((layer) => `libvirt-${source["@_index"]}-${layer}`),
      hasBacking: childElements(findChild(disk, "backingStore")).length > 0,
      isMirrored: findChild(disk, "mirror") !== undefined,
    };
  });
}

export function buildBackupXml(socketPath: string, disks: readonly BackupDisk[]): string {
  const toElement = ({ target, scratchPath, bitmap }: BackupDisk): Element => {
    const mode = bitmap === null ? { backupmode: "full" } : { backupmode: "incremental", incremental: bitmap, exportbitmap: bitmap };
    const scratch = [element("driver", { type: "qcow2" }), ...(scratchPath === null ? [] : [element("scratch", { file: scratchPath })])];
    return element("disk", { name: target, backup: "yes", type: "file", exportname: target, ...mode }, scratch);
  };
  const server = element("server", { transport: "unix", socket: socketPath });
  return writeXml([element("domainbackup", { mode: "pull" }, [server, element("disks", {}, disks.map(toElement))])]);
}

/** Describes an existing bitmap. The creation time is required, but means nothing to a backup. */
export function buildCheckpointXml({ target, name }: { target: string; name: string }): string {
  const text = (tag: string, value: string): Element => element(tag, {}, [{ "#text": value }]);
  const disks = element("disks", {}, [element("disk", { name: target, checkpoint: "bitmap", bitmap: name })]);
  return writeXml([element("domaincheckpoint", {}, [text("name", name), text("creationTime", "1"), disks])]);
}

/** Empty if the backup has no Unix socket. */
export function readBackupSocket(xml: string): string {
  const backup = parseXml(xml).find((one) => tagName(one) === "domainbackup");
  return getAttributes(findChild(backup ?? {}, "server"))["@_socket"] ?? "";
}

function element(tag: string, attributes: Record<string, string>, children: Element[] = []): Element {
  return { [tag]: children, ":@": Object.fromEntries(Object.entries(attributes).map(([name, value]) => [`@_${name}`, value])) };
}
