/** Creates a VM from a template or a disk. It appears complete and powered off, or not at all. The driver sizes it before its first start. */
import { randomUUID } from "node:crypto";
import { invalid } from "../../base/errors.ts";
import { isExpected, settled } from "../../base/failures.ts";
import { DATASTORE_PATH, findByName, findDatacenter } from "./datastores.ts";
import { makeDirectory } from "./images.ts";
import { findVms, readName } from "./inventory.ts";
import { formatNewNic, formatNicReplacement, type PortGroup } from "./port-groups.ts";
import { formatArguments, formatElement, formatOptions, type Ref, type SoapSession } from "./soap.ts";

export interface NewVm {
  /** vSphere refuses a second VM of this name, or with its files in the directory of this name. */
  name: string;
  /** The name or ID of a template, or the datastore path of a disk. */
  image: string;
  portGroup: PortGroup;
  extraConfig: Record<string, string>;
}

export function createVm(session: SoapSession, vm: NewVm): Promise<Ref> {
  return DATASTORE_PATH.test(vm.image) ? createFromDisk(session, vm) : cloneTemplate(session, vm);
}

async function cloneTemplate(session: SoapSession, { name, image, portGroup, extraConfig }: NewVm): Promise<Ref> {
  const { options = {}, endpoint } = session.cloud;
  if (!session.isVcenter)
    throw invalid(
      "image",
      `${endpoint} is an ESXi host, which cannot clone ${image}; map the image to a disk, such as \`[datastore1] base/base.vmdk\``,
    );
  const template = (await findVms(session, [image]))[0]!;
  const properties = await session.read(template, ["config", "runtime.host", "runtime.powerState"]);
  if (properties.text("runtime.powerState") !== "poweredOff") throw invalid("image", `${image} is not a template or a stopped VM`);
  const { folder, pool, host } = await choosePlace(session, properties.get("runtime.host").ref);
  const datastore = options["datastore"] === undefined ? undefined : (await findByName(session, "datastore", options["datastore"])).ref;
  const spec = formatElement("spec", [
    formatElement("location", [formatArguments({ datastore, pool, host })]),
    formatArguments({ template: false }),
    formatElement("config", [
      formatNicReplacement(properties.get("config"), portGroup),
      formatOptions(extraConfig),
      // Otherwise cloud-init would prefer the OVF datasource in a template that came from an OVA.
      formatArguments({ vAppConfigRemoved: true }),
    ]),
    formatArguments({ powerOn: false }),
  ]);
  return (await session.runTask("CloneVM_Task", template, formatArguments({ folder, name }) + spec)).ref;
}

async function createFromDisk(session: SoapSession, { name, image, portGroup, extraConfig }: NewVm): Promise<Ref> {
  const { options = {} } = session.cloud;
  const { properties } = await findByName(session, "datastore", options["datastore"] ?? DATASTORE_PATH.exec(image)![1]);
  const { datacenter, folder, pool, host } = await choosePlace(session, properties.get("host", "DatastoreHostMount", "key").ref);
  const dir = `[${readName(properties)}] ${name}`;
  // Each attempt has its own file, because that of another may be incomplete.
  const fileName = `${dir}/disk-${randomUUID().slice(0, 8)}.vmdk`;
  const disks = await session.getService("virtualDiskManager");
  await makeDirectory(session, datacenter, dir);
  const copy = formatArguments({ sourceName: image, sourceDatacenter: datacenter, destName: fileName, destDatacenter: datacenter });
  await session.runTask("CopyVirtualDisk_Task", disks, copy);
  const config = formatElement("config", [
    formatArguments({ name, guestId: "otherLinux64Guest" }),
    formatElement("files", [formatArguments({ vmPathName: `${dir}/${name}.vmx` })]),
    formatArguments({ numCPUs: 1, memoryMB: 512 }),
    formatDevices(fileName, portGroup),
    formatOptions(extraConfig),
  ]);
  const created = await session.runTask("CreateVM_Task", folder, config + formatArguments({ pool, host })).catch(async (error: unknown) => {
    // After any other error, a VM may be using the disk.
    if (isExpected(error, ["vsphere-exists", "precondition", "exhausted"]))
      await settled(session.runTask("DeleteVirtualDisk_Task", disks, formatArguments({ name: fileName, datacenter })));
    throw error;
  });
  return created.ref;
}

/** A cluster without DRS needs the host. One with DRS may choose another at each start. */
async function choosePlace(session: SoapSession, defaultHost: Ref): Promise<Record<"datacenter" | "folder" | "pool" | "host", Ref>> {
  const name = session.cloud.options?.["host"];
  const host = name === undefined ? defaultHost : (await findByName(session, "host", name)).ref;
  const cluster = (await session.read(host, ["parent"])).get("parent").ref;
  const pool = (await session.read(cluster, ["resourcePool"])).get("resourcePool").ref;
  const datacenter = (await findDatacenter(session, host)).ref;
  return { datacenter, folder: (await session.read(datacenter, ["vmFolder"])).get("vmFolder").ref, pool, host };
}

/** Linux has drivers for the paravirtual controller and NIC. Negative keys are placeholders. */
function formatDevices(fileName: string, portGroup: PortGroup): string {
  const add = (type: string, ...fields: string[]): string =>
    formatElement("deviceChange", [formatArguments({ operation: "add" }), formatElement("device", fields, type)]);
  return [
    add("ParaVirtualSCSIController", formatArguments({ key: -1, busNumber: 0, sharedBus: "noSharing" })),
    add(
      "VirtualDisk",
      formatArguments({ key: -2 }),
      formatElement("backing", [formatArguments({ fileName, diskMode: "persistent" })], "VirtualDiskFlatVer2BackingInfo"),
      formatArguments({ controllerKey: -1, unitNumber: 0, capacityInKB: 0 }),
    ),
    formatNewNic(portGroup, "VirtualVmxnet3"),
  ].join("");
}
