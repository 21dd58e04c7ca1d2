/** The current or last rolling reboot. */
import type { JSX } from "preact";
import { capitalize, formatList } from "../../../base/text/words.ts";
import type { GetRebootResponse__Output } from "../../../gen/roost/v1/cluster.ts";
import { describeReboot, REBOOT_STEP_LABELS } from "../../../model/cluster/reboot-text.ts";
import { PERIODIC, useQuery } from "../../client/store.ts";
import { DocsLink, EquivalentCommand, ErrorMessage, Prose, type Shape, Skeleton, StatusBadge } from "../../components/basics.tsx";
import { FormButton } from "../../components/form/button.tsx";
import { Table, Timestamp } from "../../components/table.tsx";

const CURRENT_SHAPES = { running: "wait", stopped: "bad", cancelled: "off", done: "run" } as const;

export function RebootPage(): JSX.Element {
  const { value, error } = useQuery<GetRebootResponse__Output>("/cluster/reboot", ["cluster.reboot", "node", PERIODIC]).value;
  if (value === null) return error === null ? <Skeleton /> : <ErrorMessage what="Could not load the rolling reboot." error={error} />;
  const reboot = value.reboot ?? undefined;
  const { state = "done", reason = "", nodes = [] } = reboot ?? {};
  const getShape = (step: string): Shape => (step === "done" ? "run" : step === "pending" ? "off" : CURRENT_SHAPES[state]);
  return (
    <>
      <div>
        <h1 aria-live="polite">{reboot === undefined ? "There has been no rolling reboot" : describeReboot(reboot)}.</h1>
        {reason !== "" && (
          <p>
            <Prose text={state === "running" ? `Waiting, because ${reason}.` : `Cause: ${reason}.`} />
          </p>
        )}
        <p class="soft">
          {reboot !== undefined && (
            <>
              Started by {reboot.actor}, <Timestamp ms={reboot.startedAtMs} />.{" "}
            </>
          )}
          Each host is drained, updated and rebooted in turn.{" "}
          <DocsLink page="how-to/maintenance#rolling-reboot">How to add an update hook</DocsLink>
        </p>
      </div>
      <div class="acts">
        {state === "stopped" && (
          <FormButton role="admin" kind="main" form={(forms) => forms.resumeReboot()}>
            Resume reboot
          </FormButton>
        )}
        {state === "stopped" || state === "running" ? (
          <FormButton role="admin" form={(forms) => forms.cancelReboot()}>
            Cancel reboot
          </FormButton>
        ) : (
          <FormButton role="admin" kind="main" form={(forms) => forms.rebootCluster()}>
            Reboot all hosts
          </FormButton>
        )}
        <FormButton role="admin" form={(forms) => forms.shutDownCluster()}>
          Shut down cluster
        </FormButton>
      </div>
      {nodes.length > 0 && (
        <Table
          rows={nodes}
          rowKey={({ name }) => name}
          columns={[
            ["Node", ({ name }) => <a href={`/nodes/${encodeURIComponent(name)}`}>{name}</a>],
            ["Step", ({ step }) => <StatusBadge shape={getShape(step)}>{capitalize(REBOOT_STEP_LABELS[step])}</StatusBadge>],
            ["Update hook", ({ hasUpdateHook }) => (hasUpdateHook ? "Yes" : "None"), "lo"],
            ["VMs", ({ vms }) => formatList(vms) || "–", "text"],
          ]}
        />
      )}
      <EquivalentCommand texts={["roost cluster reboot --status"]} />
    </>
  );
}
