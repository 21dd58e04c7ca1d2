/** Runs backup schedules and scheduled actions while this node is the leader. */
import type { ServerContext } from "../../api/context.ts";
import { requireDisksInPlace } from "../../api/vm/admission.ts";
import { newId } from "../../base/ids.ts";
import { runWhileLeading } from "../../cluster/leadership.ts";
import type { Vm } from "../../model/vm/vm.ts";
import { scheduleService } from "../../tasks/schedules.ts";
import type { PartContext } from "./context.ts";
import { createRootContexts } from "./root-context.ts";

export function startSchedules(context: PartContext, server: ServerContext): void {
  const { stopping, clock, log, components } = context;
  const { store } = server;
  const newContext = createRootContexts(context, server);
  const requireStoppable = (vm: Vm): Promise<void> => requireDisksInPlace(newContext(), store.view(), vm);
  stopping.onStop(runWhileLeading(store, [scheduleService(store, { clock, newId, requireStoppable })], { clock, log, components }));
}
