/** What is wrong, what was, and who is told of it. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { ListAlertsResponse__Output, Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { Ask } from "../parts/ask.tsx";
import { Action } from "../parts/basics.tsx";
import { findingKey, FindingLine, problemsOf, useDoctor } from "../parts/finding.tsx";
import { useSending } from "../parts/forms.tsx";
import { Table, When } from "../parts/table.tsx";
import { useReading } from "../store.ts";
import { count, duration, names } from "../text.ts";
import { ResourceSection } from "./resources.tsx";

export function Alerts(): JSX.Element {
  const { value, refusal } = useReading<ListAlertsResponse__Output>("/alerts?all=true", ["alert"]).value;
  const diagnosis = useDoctor(true).value.value;
  const over = value?.alerts.filter(({ endedAtMs }) => endedAtMs !== 0);
  const problems = problemsOf(value?.alerts, diagnosis);
  const all = problems.length;
  return (
    <>
      <h1 aria-live="polite">
        {value === null ? "Alerts" : all === 0 ? "There is no alert." : `${count(all, "thing needs", "things need")} a hand.`}
      </h1>
      <ul class="list" hidden={all === 0}>
        {problems.map((one) => (
          <FindingLine key={findingKey(one)} finding={one}>
            {"notified" in one && (
              <span class="soft">
                Since <When ms={one.startedAtMs} />
                {one.notified.length > 0 && `; sent to ${names(one.notified)}`}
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
          refusal={refusal}
          keyOf={({ id }) => id}
          textsOf={({ location: where, subject, message: what }) => [where, subject, what]}
          columns={[
            ["Began", ({ startedAtMs: beganAtMs }) => <When ms={beganAtMs} />],
            ["Where", ({ location: where }) => where, "lo"],
            ["What", ({ subject, message: what }) => `${subject}: ${what}`, "text"],
            ["Lasted", ({ startedAtMs: beganAtMs, endedAtMs }) => duration(endedAtMs - beganAtMs), "n"],
          ]}
        />
      </section>
    </>
  );
}

function Receivers(): JSX.Element {
  const { sending, refused } = useSending();
  const status = useSignal("");
  const test = async (name: string): Promise<void> => {
    status.value = `Sending a test message to ${name}.`;
    const isAccepted = await sending(`${name} did not get the test message.`, "POST", `/receivers/${name}/test`, {});
    status.value = isAccepted ? `${name} has accepted the test message.` : "";
  };
  const actions = ({ name, pausedUntilMs }: Receiver__Output): JSX.Element => (
    <>
      <Action role="admin" onClick={() => void test(name)}>
        Test
      </Action>
      {pausedUntilMs > Date.now() ? (
        <Action role="admin" onClick={() => void sending(`${name} is still paused.`, "POST", `/receivers/${name}/pause`, {})}>
          Resume
        </Action>
      ) : (
        <Ask role="admin" form={(forms) => forms.pauseReceiver(name)}>
          Pause
        </Ask>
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
