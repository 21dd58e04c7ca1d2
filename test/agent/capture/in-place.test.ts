import t from "tap";
import { checkSoleWriter } from "../../../src/agent/capture/in-place.ts";
import type { Vm } from "../../../src/model/vm/vm.ts";
import { CommandLog, diskIn } from "../../state/log.ts";

t.test("only another writer of the same host block device keeps it from being backed up", async (t) => {
  const isRefused = (source: string, other: { source: string; nodeId: string }): boolean => {
    const log = CommandLog.withNodes(2);
    const addVm = (id: string, nodeId: string, path: string): Vm => {
      log.running(id, nodeId);
      const disk = { ...diskIn(""), source: path, clone: false, sizeBytes: null, shareable: true as const };
      const vm = log.vm(id);
      log.state.write({ table: "vms", key: id, row: { ...vm, definition: { ...vm.definition, disks: [disk] } } });
      return log.vm(id);
    };
    const vm = addVm("v", "n1", source);
    addVm("other", other.nodeId, other.source);
    return checkSoleWriter(log.state, vm, vm.definition.disks) !== null;
  };
  const lun = "/dev/disk/by-id/wwn-1";
  t.equal(isRefused("/dev/sdb", { source: "/dev/sdb", nodeId: "n1" }), true);
  t.equal(isRefused("/dev/sdb", { source: "/dev/sdc", nodeId: "n1" }), false);
  t.equal(isRefused("/dev/sdb", { source: "/dev/sdb", nodeId: "n2" }), false, "on another host, that is another device");
  t.equal(isRefused(lun, { source: lun, nodeId: "n2" }), true, "but both may reach one LUN");
});
