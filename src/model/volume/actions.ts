/** The actions on a volume (model/action.ts). */
import { parseChoice } from "../../base/text/option-values.ts";
import { formatBytes, formatBytesExact } from "../../base/units.ts";
import type { Volume__Output } from "../../gen/roost/v1/volume.ts";
import type { Actions } from "../action.ts";
import { IMAGE_PREFIX } from "../image/catalog.ts";

const ACCEPTED_LOSS = "What is missing at its end will read as zeros, and an external snapshot that you have not merged will be lost.";

export const VOLUME_ACTIONS = {
  SetVolume: {
    verb: "set",
    summary: "Rename a volume",
    description: "Rename a volume. Its file stays as it is.",
    route: "PATCH /volumes/{volume}",
    permission: "operator",
    input: { name: { type: "text", flag: "--name <name>", help: "New name", required: true } },
    risk: "none",
    command: ({ id }, { name }) => ({ type: "volume.set", volumeId: id, name }),
    ownCommand: "volume.set",
    report: () => "renamed",
    form: ({ name }) => ({
      title: `Rename ${name}`,
      about: "The name is only a label. The volume's file stays as it is.",
      verb: "Rename volume",
      edits: true,
      fields: { name: { label: "Name", value: name.includes("/") ? "" : name } },
    }),
  },

  ResizeVolume: {
    verb: "resize",
    summary: "Grow a volume",
    description: "Grow a volume, even while its VM is running. The size is absolute (50GiB) or relative (+10GiB).",
    permission: "operator",
    input: { sizeBytes: { type: "bytes", flag: "<size>" } },
    risk: "none",
    command: ({ id }, { sizeBytes }) => ({ type: "volume.resize", volumeId: id, sizeBytes: Math.max(0, sizeBytes) }),
    ownCommand: "volume.resize",
    report: ({ attachment, vm }, { sizeBytes }) =>
      attachment === "resizing"
        ? `will grow to ${formatBytes(sizeBytes)} after \`roost vm restart ${vm}\``
        : `resized to ${formatBytes(sizeBytes)}`,
    form: ({ sizeBytes }) => ({
      about: "Volumes can only grow. Afterward, extend the partition and file system inside the guest.",
      verb: "Resize volume",
      edits: true,
      fields: {
        sizeBytes: {
          label: "New size (GiB)",
          value: sizeBytes % 2 ** 30 === 0 ? String(sizeBytes / 2 ** 30) : formatBytesExact(sizeBytes),
        },
      },
    }),
  },

  AttachVolume: {
    verb: "attach",
    summary: "Attach a volume to a VM",
    description: "Attach a volume to a VM, even while it is running. The volume is not deleted with the VM.",
    permission: "operator",
    input: {
      vm: { type: "text", flag: "<vm>" },
      bus: { type: "text", flag: "--bus <bus>", help: "virtio (default), scsi or sata" },
      readonly: { type: "boolean", flag: "--readonly", help: "Do not let the guest write to the volume" },
      insteadOf: {
        type: "text",
        flag: "--instead-of <disk>",
        help: "Give this disk of the stopped VM the volume's data, and keep the disk's data as a volume",
      },
    },
    risk: "none",
    command: ({ id }, { vm, bus, readonly, insteadOf }, { findVm }) => ({
      type: "volume.attach",
      volumeId: id,
      vmId: findVm(vm).id,
      bus: parseChoice("bus", bus, ["virtio", "scsi", "sata"]),
      readonly,
      ...(insteadOf !== "" && { insteadOf }),
    }),
    report: (after, { volume, vm, insteadOf }) =>
      insteadOf ? `has the previous data of disk ${insteadOf} of VM ${vm}, which now has the data of ${volume}` : describeAttachment(after),
    form: ({ node }) => ({
      about: `A running VM gets the disk immediately.${node === "" ? "" : ` The volume is local to ${node}, so the VM must be there.`}`,
      verb: "Attach volume",
      fields: {
        vm: { label: "VM", picks: "vms" },
        readonly: { label: "Read-only" },
        insteadOf: {
          label: "Instead of disk",
          placeholder: "vda",
          help: "This disk of the stopped VM gets the volume's data. Its own data is kept as a volume.",
        },
      },
      advanced: ["insteadOf"],
    }),
  },

  DetachVolume: {
    verb: "detach",
    summary: "Detach a volume from its VM",
    description: "Detach a volume from its VM, and keep its data. Unmount it in the guest first.",
    permission: "operator",
    risk: "destroys",
    command: ({ id }) => ({ type: "volume.detach", volumeId: id }),
    ownCommand: "volume.detach",
    report: describeAttachment,
    form: ({ name, vm, target }) => ({
      title: `Detach ${name} from ${vm}`,
      about: `Unmount disk ${target} in the guest first. The data is not deleted, and you can attach the volume again later.`,
      verb: "Detach volume",
    }),
  },

  AcceptVolumeFile: {
    verb: "accept-file",
    summary: "Accept a volume's file as it is now",
    description:
      "Accept a volume's file as it is now, after roost has refused it as shorter than recorded, of another format, or under an external snapshot. Its VM must be stopped.",
    permission: "operator",
    risk: "destroys",
    command: ({ id }) => ({ type: "volume.accept-file", volumeId: id }),
    ownCommand: "volume.accept-file",
    confirm: ({ name }) => `Volume ${name} will be used as it is. ${ACCEPTED_LOSS}`,
    report: () => "accepted as it is",
    form: ({ name }) => ({ title: `Accept the file of ${name}`, about: ACCEPTED_LOSS, verb: "Accept file" }),
  },

  DeleteVolume: {
    verb: "delete",
    summary: "Delete unused volumes",
    description: "Delete unused volumes. They stay in the trash for a while, so that `roost volume undelete` can restore them.",
    route: "DELETE /volumes/{volume}",
    permission: "operator",
    input: {
      now: { type: "boolean", flag: "--now", help: "Delete the data immediately, even if the volume is already in the trash" },
      ifInTrash: { type: "boolean", flag: "--if-in-trash", help: "Like --now, but only for a volume that is in the trash" },
    },
    risk: "destroys",
    command: ({ id: volumeId, image, role }, { now, ifInTrash }) =>
      now || ifInTrash || image !== undefined || role.kind === "in-place"
        ? { type: "volume.delete", volumeId, ifInTrash }
        : { type: "volume.trash", volumeId },
    confirm: ({ name, file }, { now, ifInTrash }) =>
      now === true || ifInTrash === true || file.startsWith(IMAGE_PREFIX)
        ? `Volume ${name} and its data will be deleted permanently.`
        : `Volume ${name} will be moved to the trash, and deleted when its retention period expires.`,
    report: ({ id }, _request, taskIds) =>
      taskIds.length === 0 ? `in the trash; free its space with \`roost volume delete ${id} --now\`` : "deleted",
    reportProgress: (taskIds) => `deleting (${taskIds.join(", ")})`,
    form({ sizeBytes }, { now }) {
      const size = sizeBytes === 0 ? "" : ` (${formatBytes(sizeBytes)})`;
      if (now === true) return { about: `This permanently deletes the volume${size} and all its data. It cannot be undone.`, fields: {} };
      return {
        about: "You can restore a volume from the trash until its retention period expires.",
        fields: { now: { label: "Volume", options: { false: "Move to the trash", true: "Delete permanently" } } },
      };
    },
  },
} satisfies Actions<"volume">;

function describeAttachment({ attachment, vm, target }: Volume__Output): string {
  const restart = `after \`roost vm restart ${vm}\``;
  if (attachment === "attaching") return `will be attached to ${vm} as ${target} ${restart}`;
  if (attachment === "detaching") return `will be detached when the guest releases ${target}, or ${restart}`;
  return attachment === "" ? "detached" : `attached to ${vm} as ${target}`;
}
