/** Reports what hardware.ts does not import from a VM's `VirtualMachineConfigInfo`. */
import type { ImportNote } from "../../model/import/foreign-vm.ts";
import { DEVICE_LOST, type LeftoverRule, matchKeys, reportLeftovers, type Setting } from "../../model/import/leftovers.ts";
import { VMWARE_RULES } from "../../model/import/vmware-settings.ts";
import type { Element } from "./soap.ts";

const raw = String.raw;

/** roost gives every VM such a device, or one that does its job. */
const STANDARD_DEVICES = /(?:Controller|Keyboard|PointingDevice|VideoCard|VMCIDevice|TPM)$/;

const RULES: readonly LeftoverRule[] = [
  // What hardware.ts imports.
  [
    matchKeys(
      raw`name annotation uuid version guestid firmware hardware\.(?:device|numcpu|numcorespersocket|autocorespersocket|memorymb) extraconfig`,
      raw`bootoptions\.(?:bootorder|efisecurebootenabled) [^.]+\.(?:key|controllerkey|unitnumber|capacityin\w+|macaddress|addresstype|storageioallocation\.limit)`,
      raw`[^.]+\.backing\.(?:filename|parent|devicename|network|port|opaquenetwork\w+)`,
    ),
  ],
  // What roost has added: its tag, its bar, and the first-boot configuration, which has secrets.
  [matchKeys(raw`roost\.\w+ guestinfo\.(?:user|meta)data(?:\.encoding)?`)],
  ...VMWARE_RULES,
  // What describes the old host, and its defaults.
  [
    matchKeys(
      raw`changeversion modified createdate instanceuuid locationid guestfullname alternateguestname files datastoreurl template vmxconfigchecksum`,
      raw`swapplacement changetrackingenabled ctkenabled maxmksconnections initialoverhead scheduledhardwareupgradeinfo migrateencryption ftencryptionmode`,
      raw`npivtemporarydisabled vflashcachereservation vmstorageobjectid consolepreferences guestmonitoringmodeinfo hotplugmemory\w+ .*\.shares?\.shares .*\.level=normal$`,
      raw`(?:cpu|memory)allocation\.(?:expandablereservation|overheadlimit) latencysensitivity\.sensitivity bootoptions\.(?:bootdelay=0$|bootretrydelay|networkbootprotocol)`,
      raw`flags\.(?:enablelogging|monitortype|htsharing|snapshot\w+|virtual\w+usage|faulttolerancetype) hardware\.(?:motherboardlayout|simultaneousthreads=1$) numainfo\.auto\w+`,
      raw`[^.]+\.(?:deviceinfo|diskobjectid|shares|ctkenabled|externalid|connectable\.(?:connected|status|migrateconnect)|vdiskversion)`,
      raw`[^.]+\.backing\.(?:datastore|backingobjectid|uuid|contentid|changeid|thinprovisioned|eagerlyscrub|delta\w+) .*=(?:false)?$`,
    ),
  ],
];

/** @param imported the disks and NICs by their `key`, with their names in a VMX file */
export function listVsphereLeftovers(config: Element, imported: ReadonlyMap<string, string>): ImportNote[] {
  const notes: ImportNote[] = [];
  const devices = config
    .get("hardware")
    .list("device")
    .flatMap((device) => {
      const name = imported.get(device.text("key"));
      if (name !== undefined) return device.flatten(name);
      const subject = device.text("deviceInfo", "label");
      const image = device.text("backing", "fileName");
      if (/(?:Cdrom|Floppy)$/.test(device.className))
        notes.push(...(image === "" ? [] : [{ subject, detail: `The image ${image} is not imported.` }]));
      else if (!STANDARD_DEVICES.test(device.className)) notes.push({ subject, detail: DEVICE_LOST });
      return [];
    });
  const extra = config.list("extraConfig").map((option): Setting => [option.text("key"), option.text("value")]);
  return [...notes, ...reportLeftovers([...devices, ...config.flatten(""), ...extra], RULES)];
}
