/** Why nodes cannot take a VM, in the form that `formatCauses` words. */
import type { Node } from "../node/node.ts";
import type { View } from "../view.ts";
import type { Vm } from "../vm/vm.ts";
import { checkPlacement } from "./constraints.ts";

/** One for each of the nodes that could not run the VM now. */
export function listRejections(view: View, vm: Vm, nodes: readonly Node[]): { node: string; cause: string }[] {
  return nodes.flatMap((node) => {
    const rejection = checkPlacement(view, vm, node, { usage: view.usage });
    return rejection === null ? [] : { node: node.name, cause: rejection.why };
  });
}
