/** What is wrong, what was, and who is told of it. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { ListAlertsResponse__Output, Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { FormButton } from "../components/form/button.tsx";
import { Action } from "../components/basics.tsx";
import { findingKey, FindingLine, mergeProblems, useDoctor } from "../components/finding.tsx";
import { useSubmit } from "../components/form/fields.tsx";
import { Table, Timestamp } from "../components/table.tsx";
import { useQuery } from "../client/store.ts";
import { pluralize, formatAge, formatNames } from "../format/text.ts";
import { ResourceSection } from "./resources.tsx";

export function Alerts(): JSX.Element {
  const { value, error } = useQuery<ListAlertsResponse__Output>("/alerts?all=true", ["alert"]).value;
  const diagnosis = useDoctor(true).value.value;
  const over = value?.alerts.filter(({ endedAtMs }) => endedAtMs !== 0);
  const problems = mergeProblems(value?.alerts, diagnosis);
  const all = problems.length;
  return (
    <>
      <h1 aria-live="polite">
        {value === null ? "Alerts" : all === 0 ? "There is no alert." : `${pluralize(all, "thing needs", "things need")} a hand.`}
      </h1>
      <ul class="list" hidden={all === 0}>
        {problems.map((one) => (
          <FindingLine key={findingKey(one)} finding={one}>
            {"notified" in one && (
              <span class="soft">
                Since <Timestamp ms={one.startedAtMs} />
                {one.notified.length > 0 && `; sent to ${formatNames(one.notified)}`}
              </span>
            )}
          </FindingLine>
        ))}
      </ul>
      <Receivers />
      <section class="stack" hidden={over?.length === 0}>
        <h2>Over</h2>
        <Table
          rows={over}
          error={error}
          rowKey={({ id }) => id}
          searchTerms={({ location, subject, message }) => [location, subject, message]}
          columns={[
            ["Began", ({ startedAtMs }) => <Timestamp ms={startedAtMs} />],
            ["Where", ({ location }) => location, "lo"],
            ["What", ({ subject, message }) => `${subject}: ${message}`, "text"],
            ["Lasted", ({ startedAtMs, endedAtMs }) => formatAge(endedAtMs - startedAtMs), "n"],
          ]}
        />
      </section>
    </>
  );
}

function Receivers(): JSX.Element {
  const { submit, refused } = useSubmit();
  const status = useSignal("");
  const test = async (name: string): Promise<void> => {
    status.value = `Sending a test message to ${name}.`;
    const isAccepted = await submit(`${name} did not get the test message.`, "POST", `/receivers/${name}/test`, {});
    status.value = isAccepted ? `${name} has accepted the test message.` : "";
  };
  const actions = ({ name, pausedUntilMs }: Receiver__Output): JSX.Element => (
    <>
      <Action role="admin" onClick={() => void test(name)}>
        Test
      </Action>
      {pausedUntilMs > Date.now() ? (
        <Action role="admin" onClick={() => void submit(`${name} is still paused.`, "POST", `/receivers/${name}/pause`, {})}>
          Resume
        </Action>
      ) : (
        <FormButton role="admin" form={(forms) => forms.pauseReceiver(name)}>
          Pause
        </FormButton>
      )}
    </>
  );
  return (
    <ResourceSection kind="receiver" refreshOn={["alert"]} actions={actions}>
      {refused}
      {status.value !== "" && <p role="status">{status.value}</p>}
    </ResourceSection>
  );
}
