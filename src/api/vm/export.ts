/** Exports a VM as an OVA. The serving node checks permissions, and forwards the call to the node that has the VM's disks. */
import { precondition, unavailable } from "../../base/errors.ts";
import { getVdcName } from "../../model/access/vdc.ts";
import { isResponsive, type Node } from "../../model/node/node.ts";
import { checkRestored } from "../../model/backup/dependencies.ts";
import { isExportedDisk } from "../../model/volume/data-disks.ts";
import type { View } from "../../model/view.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { voterRequiredError } from "../../state/authorization.ts";
import { auditOutcome } from "../auth/audit-notes.ts";
import { requireRole } from "../auth/authorize.ts";
import { type ApiHandlers, readState } from "../context.ts";
import { findVm } from "../lookup.ts";
import { findReaderNodeId } from "../../model/task/worker.ts";

export const exportService: ApiHandlers<"ExportService"> = {
  async *DownloadVm({ vm: reference }, context) {
    const { identity, dialer, subsystems, nodeId, signal } = context;
    const { view } = await readState(context, "CONSISTENCY_LINEARIZABLE");
    const vm = findVm(view, reference);
    const { name } = vm.definition;
    if (identity.kind !== "node")
      requireRole(identity, view, { right: "operator", scope: getVdcName(vm.definition), what: `exporting VM ${name}` });
    const node = findExportNode(view, vm);
    if (identity.kind !== "node") await auditOutcome(context, { action: "DownloadVm", subject: name }, Promise.resolve());
    if (node.id === nodeId) return yield* subsystems.vms.export(vm, signal);
    if (identity.kind === "node") throw unavailable("vm-moved", `VM ${name} is on another node now`, "try again");
    if (view.nodes.get(nodeId)?.role !== "voter") throw voterRequiredError(view, nodeId, "it can only export its own VMs");
    using client = dialer.connect(node.id, node.apiAddress);
    yield* client.watch("ExportService", "DownloadVm", { vm: vm.id }, { signal });
  },
};

function findExportNode(view: View, vm: Vm): Node {
  const { name, disks, boot, arch } = vm.definition;
  const incomplete = checkRestored(view, vm);
  if (incomplete !== null) throw incomplete;
  const hint = `save its definition with \`roost vm export ${name}\` instead`;
  if (vm.instance !== undefined) throw precondition("vm-in-cloud", `the disks of VM ${name} are in a cloud`, hint);
  if (!disks.some(isExportedDisk)) throw precondition("no-disks", `VM ${name} has no disks of its own`, hint);
  if (boot !== null || arch !== "x86_64")
    throw precondition(
      "not-exportable",
      `an OVA cannot describe VM ${name}, because it ${boot === null ? `is for ${arch}` : "boots a kernel directly"}`,
      hint,
    );
  const node = view.nodes.get(findReaderNodeId(view, vm) ?? "");
  if (node === undefined) {
    const hint = `start it once with \`roost vm start ${name}\``;
    throw precondition("disk-not-created", `the disks of VM ${name} have not been created yet`, hint);
  }
  if (!isResponsive(node)) {
    const hint = "bring it back online; see its state with `roost node list`";
    throw precondition("node-unreachable", `the node of VM ${name} is unreachable`, hint);
  }
  return node;
}
