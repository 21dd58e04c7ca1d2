/** A memory image is resumed at most once, and only with the disks that it was saved with. test/faults has the agents' side. */
import t from "tap";
import { mayHaveImage, requireCurrentImage, wasSuspended } from "../../../src/model/vm/memory-image.ts";
import type { VmAction } from "../../../src/model/vm/lifecycle.ts";
import type { VmDefinition } from "../../../src/model/vm/vm.ts";
import { errorWith } from "../../support/messages.ts";
import type { Command } from "../../../src/state/commands.ts";
import { checkpointText, CommandLog, definition, diskIn, pool } from "../log.ts";

const INFO = { actions: ["migrate", "suspend"] };
const SUSPEND: Command = { type: "vm.suspend", vmId: "v" };
const desire = (action: VmAction): Command => ({ type: "vm.desire", vmId: "v", action, nodeId: null });

function running(poolName = "shared"): CommandLog {
  const log = CommandLog.withNodes(3, INFO);
  log.ok(pool("shared", true));
  log.ok(pool("local", false));
  log.running("v", "n1", { disks: [diskIn(poolName)] });
  return log;
}

function suspended(poolName?: string): CommandLog {
  const log = running(poolName);
  log.ok(SUSPEND);
  log.send("v");
  log.report("v", { kind: "saved" });
  return log;
}

function resuming(log = suspended()): CommandLog {
  log.ok(desire("start"));
  log.place("v", "n2");
  log.done("v", "configure");
  log.sent("v");
  return log;
}

function failNode(log: CommandLog, nodeId: string): void {
  log.suspect(nodeId);
  log.expire(nodeId);
}

const listImages = (log: CommandLog): string[] =>
  [...log.state.volumes.values()].flatMap(({ role, state }) => (role.kind === "memory" && role.ownerId === "v" ? state : []));

function change(log: CommandLog, fields: Partial<VmDefinition>): Command {
  return { type: "vm.set", vmId: "v", definition: { ...log.vm("v").definition, ...fields } };
}

t.test("a suspended VM has no claim, and its image counts toward the quota until it is used", async (t) => {
  const log = suspended();
  t.match(log.vm("v"), { state: "suspended", claim: null, desired: { power: "off" } });
  t.equal(log.state.tasks.get("t2")?.state, "done");
  t.equal(log.state.vdcUsage("default").diskBytes, 1 + 2 ** 30);
  t.same(log.ok(SUSPEND).taskIds, [], "a repeated request changes nothing");
  t.same(log.ok(desire("shutdown")).taskIds, [], "and so does a graceful stop");
  resuming(log).report("v", { kind: "image-obsolete" });
  t.match(log.refused({ type: "task.cancel", taskId: log.head("v").id }), { code: "task-committed" });
  log.answer("v");
  t.ok(wasSuspended(log.vm("v")), "the node sets the guest's clock");
  t.same(listImages(log), ["deleting"]);
  failNode(log, "n2");
  log.place("v", "n3");
  t.equal(log.vm("v").memoryImage, undefined, "a failover boots the guest");
  t.notOk(wasSuspended(log.vm("v")));
  t.equal(checkpointText(log.replayed(3)), checkpointText(log.state));
});

t.test("a guest that is suspended in the middle of a restart starts again after it has resumed and powered off", async (t) => {
  for (const isRebooting of [true, false]) {
    const log = running();
    if (isRebooting) {
      log.ok(desire("restart"));
      log.done("v", "reboot");
    }
    log.ok(SUSPEND);
    log.send("v");
    log.report("v", { kind: "saved" });
    resuming(log).report("v", { kind: "image-obsolete" });
    log.answer("v");
    log.report("v", { kind: "gone", cause: "shutdown", detail: "" });
    t.equal(log.vm("v").desired.power, isRebooting ? "on" : "off");
  }
});

t.test("a capture may resume its guest while a suspend is waiting for it", async (t) => {
  const log = running();
  log.ok(SUSPEND);
  t.notOk(mayHaveImage(log.state, "v"));
  log.send("v");
  t.ok(mayHaveImage(log.state, "v"), "not once the node may be saving");
  t.ok(mayHaveImage(resuming().state, "v"));
});

t.test("a resume that fails, is cancelled or loses its node keeps the image", async (t) => {
  const lost = resuming();
  failNode(lost, "n2");
  t.match(lost.vm("v"), { state: "recovering", memoryImage: { isComplete: true } });
  lost.ok({ type: "task.cancel", taskId: lost.head("v").id });
  t.equal(lost.vm("v").state, "suspended");

  const cancelled = resuming();
  cancelled.ok({ type: "task.cancel", taskId: cancelled.head("v").id });
  t.throws(() => cancelled.report("v", { kind: "image-obsolete" }), /no longer being resumed/);

  const failed = suspended();
  failed.ok({ type: "setting.set", key: "ha.maxFailures", value: 1 });
  resuming(failed).fails("v");
  failed.done("v", "configure");
  t.match(failed.vm("v"), {
    state: "suspended",
    reason: {
      code: "resume-failed",
      values: {
        why: {
          code: "gave-up",
          values: { why: { code: "start-failed", values: { detail: { code: "quote", values: { text: "it broke" } } } } },
        },
        vm: "v",
      },
    },
  });
  t.same(listImages(failed), ["ready"]);
});

t.test("an unfinished image is deleted", async (t) => {
  const cancelled = running();
  cancelled.ok({ type: "task.cancel", taskId: cancelled.ok(SUSPEND).taskIds![0]! });
  const lost = running();
  lost.ok(SUSPEND);
  lost.send("v");
  failNode(lost, "n1");
  for (const log of [cancelled, lost]) t.same([log.vm("v").memoryImage, listImages(log)], [undefined, ["deleting"]]);
  t.same([cancelled.vm("v").state, lost.vm("v").state], ["running", "recovering"]);
  t.throws(() => cancelled.report("v", { kind: "saved" }), /not being suspended/);
});

t.test("nothing changes the disks or the hardware under an image", async (t) => {
  const log = suspended();
  const { id: volumeId, file } = log.volume("v");
  const image = log.state.volumes.get(log.vm("v").memoryImage!.volumeId)!;
  const use = (source: string, clone: boolean): Command => ({
    type: "vm.create",
    vms: [
      {
        id: "w",
        definition: definition("w", { disks: [{ ...diskIn("shared"), source, clone }] }),
        hold: false,
        nodeId: null,
        power: "off",
      },
    ],
  });
  const commands: Command[] = [
    change(log, { memoryMib: 2_048 }),
    { type: "volume.detach", volumeId },
    { type: "volume.resize", volumeId, sizeBytes: 512 },
    { type: "vm.move-disks", vmId: "v", pool: "local" },
    { type: "vm.replace-disks", vmId: "v", targets: ["vda"] },
  ];
  for (const command of commands) t.match(log.refused(command), { reason: /suspended/ }, command.type);
  t.match(log.refused(use(`shared/${file}`, false)), { code: "device-in-use" });
  t.match(log.refused(use(`shared/${image.file}`, true)), { violations: [{ message: /memory of a suspended VM/ }] });
  log.ok(change(log, { name: "renamed", labels: { a: "b" } }));
  t.equal(log.vm("v").state, "suspended", "a rename keeps it");
  const cluster = { ...log.state.cluster!, generation: log.state.cluster!.generation + 1 };
  t.throws(() => requireCurrentImage({ cluster }, log.vm("v")), errorWith("memory-image-stale"));
  log.state.write({ table: "cluster", key: "self", row: cluster });
  t.match(
    log.refused({ type: "vm.desire", vmId: "v", action: "start", nodeId: null }),
    { code: "memory-image-stale" },
    "no node has to try",
  );
});

t.test("a force stop or a deletion discards the image", async (t) => {
  for (const command of [desire("force-shutdown"), { ...desire("delete"), keepDisks: true }]) {
    const log = suspended();
    log.ok(command);
    const vm = log.state.trash.get("v")?.vm ?? log.vm("v");
    t.same([vm.memoryImage, vm.state === "suspended", listImages(log)], [undefined, false, ["deleting"]]);
  }
});

t.test("the deletion of a discarded image cannot be cancelled, because no command would show the file", async (t) => {
  const log = suspended();
  log.ok(desire("force-shutdown"));
  const task = [...log.state.tasks.values()].find(({ action }) => action === "delete-volume")!;
  t.match(log.refused({ type: "task.cancel", taskId: task.id }), { code: "task-committed" });
});

t.test("it resumes only on a node that can load the image", async (t) => {
  const log = suspended();
  log.hello("n2", { ...INFO, hardwareAccelerated: false });
  log.ok(desire("start"));
  t.match(log.place("v", "n2").refused, [{ detail: /started with hardware virtualization/ }]);
  const local = suspended("local");
  local.ok(desire("start"));
  t.match(local.place("v", "n2").refused, [{ code: "home-node" }]);
});

t.test("a VM that is being suspended stays as it is, and one with pending changes is not suspended", async (t) => {
  const log = running();
  log.ok(SUSPEND);
  const migrate: Command = { type: "vm.migrate", vmId: "v", nodeId: "n2", generation: log.vm("v").generation, why: "" };
  for (const command of [desire("shutdown"), desire("pause"), change(log, { cpus: 2 }), migrate])
    t.match(log.refused(command), { reason: /being suspended/ }, command.type);
  const changed = running();
  changed.ok(change(changed, { cpus: 2 }));
  t.match(changed.refused(SUSPEND), { reason: /pending a restart/ });
});

t.test("a VM that writes to the disk of a suspended VM cannot come back from the trash", async (t) => {
  const log = running();
  log.running("w", "n2", { disks: [diskIn("shared")] });
  log.lend("v", "w");
  log.ok({ type: "vm.desire", vmId: "w", action: "delete", nodeId: null, keepDisks: true });
  log.done("w", "power-off");
  log.ok(SUSPEND);
  log.send("v");
  log.report("v", { kind: "saved" });
  t.match(log.refused({ type: "vm.undelete", vmId: "w", name: null }), { code: "device-in-use" });
});

t.test("a VM that uses another VM's disk in place is not suspended, because that VM could start", async (t) => {
  const log = running();
  log.ok(desire("force-shutdown"));
  log.done("v", "power-off");
  log.running("w", "n2", { disks: [diskIn("shared")] });
  log.lend("v", "w");
  t.match(log.refused({ type: "vm.suspend", vmId: "w" }), { code: "suspend-blocked" });
});
