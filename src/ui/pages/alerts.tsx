/** What is wrong, what was, and who is told of it. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import type { ListAlertsResponse__Output, ListReceiversResponse__Output, Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { Ask, Deleting } from "../parts/ask.tsx";
import { Action, State } from "../parts/basics.tsx";
import { findingKey, FindingLine, problemsOf, useDoctor } from "../parts/finding.tsx";
import { useSending } from "../parts/forms.tsx";
import { Table, When } from "../parts/table.tsx";
import { useReading } from "../store.ts";
import { count, duration, moment, names } from "../text.ts";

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
            {"told" in one && (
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

const isPaused = ({ pausedUntilMs }: Receiver__Output): boolean => pausedUntilMs > Date.now();

function Receivers(): JSX.Element {
  const { value, refusal } = useReading<ListReceiversResponse__Output>("/alerts/receivers", ["receiver", "alert"]).value;
  const { sending, refused } = useSending();
  const said = useSignal("");
  const test = async (name: string): Promise<void> => {
    said.value = `A test message is on its way to ${name}.`;
    const isTaken = await sending(`${name} did not get the test message.`, "POST", `/alerts/receivers/${name}/test`, {});
    said.value = isTaken ? `${name} has accepted the test message.` : "";
  };
  return (
    <section class="stack">
      <div class="head">
        <h2>{value?.receivers.length === 0 ? "Nobody is told of alerts yet" : "Who is told"}</h2>
        <div class="acts">
          <Ask role="admin" form={(forms) => forms.addWebhook()}>
            Add a webhook
          </Ask>
          <Ask role="admin" form={(forms) => forms.addMail()}>
            Add mail
          </Ask>
        </div>
      </div>
      <Table
        rows={value?.receivers}
        refusal={refusal}
        keyOf={({ name }) => name}
        columns={[
          ["Name", ({ name }) => name],
          ["To", ({ host, to }) => host || names(to), "lo"],
          ["State", stateOf, "text"],
        ]}
        actions={(receiver) => {
          const { name } = receiver;
          const path = `/alerts/receivers/${name}`;
          return (
            <>
              <Action role="admin" onClick={() => void test(name)}>
                Test
              </Action>
              {isPaused(receiver) ? (
                <Action role="admin" onClick={() => void sending(`${name} stays paused.`, "POST", `${path}/pause`, {})}>
                  Resume
                </Action>
              ) : (
                <Ask role="admin" form={(forms) => forms.pauseReceiver(name)}>
                  Pause
                </Ask>
              )}
              <Deleting what={`receiver ${name}`} role="admin" form={(forms) => forms.deleteReceiver(name)} />
            </>
          );
        }}
      />
      {refused}
      {said.value !== "" && <p role="status">{said.value}</p>}
    </section>
  );
}

function stateOf(receiver: Receiver__Output): JSX.Element {
  if (isPaused(receiver)) return <State shape="wait">paused until {moment(receiver.pausedUntilMs)}</State>;
  if (receiver.problem !== "") return <State shape="bad">{receiver.problem}</State>;
  return <State shape="run">gets errors{receiver.least === "error" ? "" : " and warnings"}</State>;
}
