/** What a drain of the node would do, or how far it has come. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { formatCount } from "../../../base/text/words.ts";
import type { DrainNodeResponse__Output, DrainStep__Output, GetNodeResponse__Output } from "../../../gen/roost/v1/node.ts";
import { describeCost, isObstacle } from "../../../model/disruption/cost.ts";
import { formatCopyEstimate } from "../../../model/pool/pool.ts";
import { type Node, PERIODIC, useQuery } from "../../client/store.ts";
import { DocsLink, ErrorMessage, Prose, Skeleton, StatusBadge } from "../../components/basics.tsx";
import { FormButton } from "../../components/form/button.tsx";
import { describeDrain, isStuck } from "../../view-models/node-state.ts";
import { VmOutcomes } from "./vm-outcomes.tsx";

const DRAIN_STATES: readonly string[] = ["draining", "maintenance"];

export function DrainPlan({ node }: { node: Node }): JSX.Element {
  const allowRestart = useSignal(false);
  const isDrained = DRAIN_STATES.includes(node.state);
  const request = { dryRun: true, allowRestart: allowRestart.value };
  const { value, error } = useQuery<DrainNodeResponse__Output>(isDrained ? "" : `/nodes/${node.id}/drain`, ["node", "vm"], request).value;
  // They depend on other nodes, tasks and the storage, which do not change this node's row.
  const { drain } = useQuery<GetNodeResponse__Output>(isDrained ? `/nodes/${node.id}` : "", ["node", PERIODIC]).value.value?.node ?? node;
  const obstacles = drain?.costs.filter(isObstacle) ?? [];
  if (isDrained)
    return (
      <section class="stack">
        <h2>{node.drain?.done === true ? "In maintenance" : "Draining"}</h2>
        <p class="soft">
          {node.vms > 0
            ? `${formatCount(node.vms, "VM")} left to migrate.`
            : node.drain?.done === true && obstacles.length === 0
              ? "No VMs are running on this node. You can safely power off the host."
              : "Do not power off the host yet."}
        </p>
        {obstacles.map(describeCost).map((sentence) => (
          <p key={sentence}>
            <StatusBadge shape="wait">{sentence}</StatusBadge>
          </p>
        ))}
        {node.drain?.blocked.map(({ vm, reasons }) => (
          <p key={vm}>
            <StatusBadge shape="wait">
              <Prose text={`${vm} cannot be migrated: ${reasons.join("; ")}`} />
            </StatusBadge>
          </p>
        ))}
        <div class="acts">
          <FormButton kind="main" role="admin" form={(forms) => forms.actionForm("node", "UndrainNode", node)}>
            <span class="clip">Return {node.name} to service</span>
          </FormButton>
          {node.state === "draining" && (
            <FormButton role="admin" form={(forms) => forms.drainNode(node.name, node.drain?.allowRestart === true)}>
              Change options
            </FormButton>
          )}
        </div>
      </section>
    );
  const steps = value?.steps ?? [];
  const couldRestart = allowRestart.value || steps.some(isStuck);
  return (
    <section class="stack">
      <div class="head line">
        <div>
          <h2>If you drain this node</h2>
          {value !== null && <p class="soft">{describeDrain(steps)}</p>}
        </div>
        <FormButton kind="main" role="admin" form={(forms) => forms.drainNode(node.name, allowRestart.value)}>
          <span class="clip">Drain {node.name}</span>
        </FormButton>
      </div>
      <ErrorMessage what="Could not plan the drain." error={error} />
      {value === null && error === null && <Skeleton />}
      <VmOutcomes all={steps} isBad={isStuck}>
        {(step) => <DrainStepRow step={step} />}
      </VmOutcomes>
      {couldRestart && (
        <label class="acts">
          <input type="checkbox" checked={allowRestart.value} onChange={() => (allowRestart.value = !allowRestart.value)} />
          <span>If a VM cannot be live-migrated, restart it on another node</span>
        </label>
      )}
      <DocsLink page="how-to/maintenance">How to perform host maintenance</DocsLink>
    </section>
  );
}

function DrainStepRow({ step: { action, to, reasons, diskBytes, costs } }: { step: DrainStep__Output }): JSX.Element {
  const disks = diskBytes > 0 ? ` with ${formatCopyEstimate(diskBytes)}` : "";
  if (action === "migrate") return <StatusBadge shape="go">{`migrates to ${to}${disks}`}</StatusBadge>;
  if (action === "restart") return <StatusBadge shape="go">restarts on another node</StatusBadge>;
  if (action === "stop") return <StatusBadge shape="wait">stops until this node is back in service</StatusBadge>;
  const causes = [...reasons, ...costs.filter(isObstacle).map(describeCost)];
  return (
    <StatusBadge shape="wait">
      <Prose text={`cannot migrate: ${causes.join("; ")}`} />
    </StatusBadge>
  );
}
