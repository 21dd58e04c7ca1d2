/** A VM's virtual hardware: one row per device, each with its own actions. */
import type { ComponentChildren, JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import { formatBytes, formatMib } from "../../../base/units.ts";
import type { Disk__Output, Nic__Output, VmDefinition__Output } from "../../../gen/roost/v1/vm.ts";
import type { GetVolumeResponse__Output, Volume__Output } from "../../../gen/roost/v1/volume.ts";
import { formatDiskBackup, formatDiskLimits, formatNicHardware } from "../../../model/vm/hardware-options.ts";
import { read } from "../../client/api.ts";
import { eventVmId, getVdcName, hasRole, useLoader, type Vm } from "../../client/store.ts";
import {
  type DeviceChange,
  FIRMWARES,
  formatSource,
  getNextDefinition,
  isCd,
  isSavable,
  isTrashedOnRemoval,
  matchDevices,
  NIC_MODELS,
} from "../../view-models/vm-hardware.ts";
import { StatusBadge } from "../basics.tsx";
import { FormButton, type FormSelector } from "../form/button.tsx";
import { Menu } from "../menu.tsx";
import { isHostDisk } from "../../../model/volume/host-disk.ts";

interface Setting {
  name: string;
  format: (definition: VmDefinition__Output) => string;
  form: "changeCpus" | "changeMemory" | "changeBootOrder" | "changeFirmware" | "changeSavedDisks";
}

const COMPUTE: readonly Setting[] = [
  {
    name: "CPUs",
    format: ({ cpus, cpuShare, sockets, threads, maxCpus, guestNuma, cpu }) =>
      joinParts(
        formatCount(cpus, "vCPU"),
        cpuShare > 0 && `limited to ${formatCount(cpuShare, "CPU")}`,
        maxCpus > 0 && `up to ${maxCpus} vCPUs`,
        sockets > 1 && `${sockets} sockets`,
        threads > 1 && `${threads} threads per core`,
        guestNuma && "NUMA",
        cpu?.model,
        cpu?.features.join(", "),
      ),
    form: "changeCpus",
  },
  {
    name: "Memory",
    format: ({ memoryMib, maxMemoryMib, hugePages }) =>
      joinParts(formatMib(memoryMib), maxMemoryMib > 0 && `up to ${formatMib(maxMemoryMib)}`, hugePages && "huge pages"),
    form: "changeMemory",
  },
];

const BOOT: readonly Setting[] = [
  {
    name: "Boot order",
    format: ({ boot, bootOrder }) =>
      boot === null
        ? bootOrder.join(", ") || "Disks first, then CDs"
        : `Direct kernel boot: ${boot.kernel}${boot.root && `, root ${boot.root}`}`,
    form: "changeBootOrder",
  },
  {
    name: "Firmware",
    format: ({ hypervisor, firmware, tpm, smbiosUuid }) =>
      joinParts(
        hypervisor && `Hypervisor ${hypervisor}`,
        FIRMWARES[firmware || "bios"],
        tpm && "TPM 2.0",
        smbiosUuid && `SMBIOS UUID ${smbiosUuid}`,
      ),
    form: "changeFirmware",
  },
];

const SAVED_DISKS: Setting = {
  name: "Save on deletion",
  format: ({ disks }) => joinParts(...disks.map(({ target, save }) => save && `${target} to ${formatSource(save)}`)) || "No disks",
  form: "changeSavedDisks",
};

function joinParts(...parts: (string | false | undefined)[]): string {
  return parts.filter(Boolean).join(", ");
}

export function HardwareTab({ vm }: { vm: Vm }): JSX.Element {
  const disks = matchDevices(
    vm,
    (definition) => definition.disks,
    ({ target }) => target,
  ).toSorted((a, b) => Number(isCd(a.device)) - Number(isCd(b.device)));
  const volumes = useVolumes(vm);
  const vdc = getVdcName(vm);
  const renderSetting = ({ name, format, form }: Setting): JSX.Element => (
    <Row key={name} name={name} change={{ current: vm.definition!, next: getNextDefinition(vm) }} format={format}>
      <RowButton vm={vm} text="Edit" subject={name} form={(forms) => forms[form](vm)} />
    </Row>
  );
  return (
    <section class="stack">
      <div class="head">
        <h2>Virtual hardware</h2>
        {hasRole("operator", vdc) && (
          <Menu label="Add hardware">
            <FormButton vdc={vdc} form={(forms) => forms.addDisk(vm)}>
              Add disk
            </FormButton>
            <FormButton vdc={vdc} form={(forms) => forms.addSpecialDisk(vm)}>
              Add swap, floppy or host disk
            </FormButton>
            <FormButton vdc={vdc} form={(forms) => forms.attachVolume(vm)}>
              Attach existing volume
            </FormButton>
            <FormButton vdc={vdc} form={(forms) => forms.insertCd(vm)}>
              Add CD drive
            </FormButton>
            <FormButton vdc={vdc} form={(forms) => forms.addNic(vm)}>
              Add NIC
            </FormButton>
            <FormButton vdc={vdc} form={(forms) => forms.addHostDevice(vm)}>
              Add host device
            </FormButton>
          </Menu>
        )}
      </div>
      <table class="hardware">
        <tbody>
          {COMPUTE.map(renderSetting)}
          {disks.map(({ key, device, ...change }) => (
            <DiskRow key={key} vm={vm} disk={device} change={change} volume={volumes?.get(device.volumeId)} />
          ))}
          {matchNics(vm).map(({ key, device, ...change }, i) => (
            <Row key={key} name={`NIC ${i + 1}`} change={change} format={formatNic} isHotplug={vm.hotplugDevices.includes(key)}>
              <NicActions vm={vm} nic={device} name={`NIC ${i + 1}`} />
            </Row>
          ))}
          {matchDevices(vm, countHostDevices, ({ name }) => name).map(({ key, device, ...change }) => (
            <Row key={key} name="Host device" change={change} format={({ name, count }) => (count === 1 ? name : `${count} × ${name}`)}>
              {getNextDefinition(vm).hostDevices.includes(key) && (
                <RowButton vm={vm} text="Remove" subject={key} form={(forms) => forms.removeHostDevice(vm, device.name)} />
              )}
            </Row>
          ))}
          {BOOT.map(renderSetting)}
          {disks.some(({ device }) => isSavable(device)) && renderSetting(SAVED_DISKS)}
        </tbody>
      </table>
    </section>
  );
}

/** By volume id. A definition has no size for a disk that is as large as its source, and does not say whether its volume is standalone. */
function useVolumes(vm: Vm): ReadonlyMap<string, Volume__Output> | null {
  const ids = getNextDefinition(vm).disks.flatMap(({ volumeId }) => volumeId || []);
  return useLoader(ids.join(), ["volume", (event) => eventVmId(event) === vm.id], async (signal) => {
    const responses = await Promise.all(ids.map((id) => read<GetVolumeResponse__Output>(`/volumes/${encodeURIComponent(id)}`, {}, signal)));
    return new Map(responses.flatMap(({ volume }) => (volume === null ? [] : [[volume.id, volume]])));
  }).value.value;
}

function countHostDevices({ hostDevices }: VmDefinition__Output): { name: string; count: number }[] {
  return [...new Set(hostDevices)].map((name) => ({ name, count: hostDevices.filter((other) => other === name).length }));
}

export function matchNics(vm: Vm) {
  return matchDevices(
    vm,
    ({ nics }) => nics,
    ({ mac }) => mac,
  );
}

export function formatNic(nic: Nic__Output): string {
  return joinParts(
    nic.network === "" ? `Bridge ${nic.bridge}` : `Network ${nic.network}`,
    nic.ip,
    nic.mac,
    NIC_MODELS[nic.model || "virtio"],
    formatNicHardware(nic),
  );
}

interface DiskRowProps {
  vm: Vm;
  disk: Disk__Output;
  change: DeviceChange<Disk__Output>;
  volume: Volume__Output | undefined;
}

function DiskRow({ vm, disk, change, volume }: DiskRowProps): JSX.Element {
  const name = `${isCd(disk) ? "CD drive" : disk.device === "floppy" ? "Floppy" : "Disk"} ${disk.target}`;
  const getSize = ({ sizeBytes }: Disk__Output): number => sizeBytes || (volume?.sizeBytes ?? 0);
  const format = (one: Disk__Output): string =>
    isCd(one)
      ? formatSource(one.source)
      : joinParts(
          getSize(one) > 0 && formatBytes(getSize(one)),
          typeof volume?.usedBytes === "number" && `${formatBytes(volume.usedBytes)} used`,
          one.type,
          isHostDisk(one) ? "Host block device" : `pool ${one.pool}`,
          one.bus === "virtio" ? "VirtIO" : one.bus.toUpperCase(),
          isHostDisk(one) ? one.source : one.source && `from ${formatSource(one.source)}`,
          formatDiskLimits(one),
          formatDiskBackup(one),
        );
  return (
    <Row name={name} change={change} format={format} isHotplug={vm.hotplugDevices.includes(disk.target)}>
      {isCd(disk) ? (
        <>
          <RowButton vm={vm} text="Change" subject={name} form={(forms) => forms.insertCd(vm, disk)} />
          <RowButton vm={vm} text="Eject" subject={name} form={(forms) => forms.ejectCd(vm, disk)} />
        </>
      ) : (
        <>
          <RowButton vm={vm} text="Edit" subject={name} form={(forms) => forms.changeDisk(vm, disk)} />
          {!isHostDisk(disk) && (
            <RowButton vm={vm} text="Resize" subject={name} form={(forms) => forms.resizeDisk(vm, disk, getSize(disk))} />
          )}
          <RowButton
            vm={vm}
            text={isTrashedOnRemoval(disk, volume) ? "Remove" : "Detach"}
            subject={name}
            form={(forms) => forms.removeDisk(vm, disk, volume)}
          />
        </>
      )}
    </Row>
  );
}

export function NicActions({ vm, nic, name }: { vm: Vm; nic: Nic__Output; name: string }): JSX.Element {
  return (
    <>
      <RowButton vm={vm} text="Edit" subject={name} form={(forms) => forms.changeNic(vm, nic)} />
      <RowButton vm={vm} text="Remove" subject={name} form={(forms) => forms.removeNic(vm, nic)} />
    </>
  );
}

function RowButton({ vm, text, subject, form }: { vm: Vm; text: string; subject: string; form: FormSelector }): JSX.Element {
  return (
    <FormButton vdc={getVdcName(vm)} form={form}>
      {text}
      <span class="hear"> {subject}</span>
    </FormButton>
  );
}

interface PendingProps<Device> {
  change: DeviceChange<Device>;
  format: (device: Device) => string;
  /** The change is being applied to the running VM, and needs no restart. */
  isHotplug?: boolean;
}

function Row<Device>({ name, children, ...pending }: PendingProps<Device> & { name: string; children: ComponentChildren }): JSX.Element {
  const { current, next } = pending.change;
  return (
    <tr>
      <th scope="row">{name}</th>
      <td>
        {next === undefined ? <s>{pending.format(current!)}</s> : pending.format(next)}
        <PendingChange {...pending} />
      </td>
      <td>
        <div class="acts">{next !== undefined && children}</div>
      </td>
    </tr>
  );
}

export function PendingChange<Device>({ change: { current, next }, format, isHotplug = false }: PendingProps<Device>): JSX.Element | null {
  if (current !== undefined && next !== undefined && format(current) === format(next)) return null;
  const detail = current === undefined ? "not attached yet" : next === undefined ? "still attached" : `currently ${format(current)}`;
  return (
    <div>
      <StatusBadge shape={isHotplug ? "go" : "wait"}>{isHotplug ? "Applying" : "Restart pending"}</StatusBadge>{" "}
      <span class="soft">({detail})</span>
    </div>
  );
}
