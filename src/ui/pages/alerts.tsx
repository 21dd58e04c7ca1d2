/** Firing alerts and their receivers. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { formatCount } from "../../base/text/words.ts";
import type { Alert__Output, ListAlertsResponse__Output, Receiver__Output } from "../../gen/roost/v1/alert.ts";
import { FormButton } from "../components/form/button.tsx";
import { Action } from "../components/basics.tsx";
import { findingKey, FindingLine, mergeProblems, useDoctor } from "../components/finding.tsx";
import { send } from "../client/api.ts";
import { useSubmit } from "../components/form/use-submit.tsx";
import { Timestamp } from "../components/table.tsx";
import { useQuery } from "../client/store.ts";
import { formatNames } from "../format/text.ts";
import { ResourceSection } from "./resources.tsx";

export function Alerts(): JSX.Element {
  const { value } = useQuery<ListAlertsResponse__Output>("/alerts", ["alert"]).value;
  const diagnosis = useDoctor(true).value.value;
  const problems = mergeProblems(value?.alerts, diagnosis);
  const all = problems.length;
  return (
    <>
      <h1 aria-live="polite">
        {value === null
          ? "Alerts"
          : all === 0
            ? "No alerts are firing."
            : `${formatCount(all, "problem needs", "problems need")} attention.`}
      </h1>
      <ul class="list" hidden={all === 0}>
        {problems.map((one) => (
          <FindingLine key={findingKey(one)} finding={one}>
            {"notified" in one && <Notifications alert={one} />}
          </FindingLine>
        ))}
      </ul>
      <p>
        <a href="/activity?type=alert&range=month">Show past alerts</a>
      </p>
      <Receivers />
    </>
  );
}

function Notifications({ alert }: { alert: Alert__Output }): JSX.Element {
  const { run, refused } = useSubmit();
  const { id, startedAtMs, notified, silencedUntilMs } = alert;
  const endSilence = (): Promise<boolean> =>
    run({ failed: "The alert is still silenced.", done: "Ended the alert's silence." }, () => send("POST", `/alerts/${id}/silence`, {}));
  return (
    <>
      <span class="soft">
        Since <Timestamp ms={startedAtMs} />
        {notified.length > 0 && `; sent to ${formatNames(notified)}`}
        {silencedUntilMs > 0 && (
          <>
            ; silenced until <Timestamp ms={silencedUntilMs} />
          </>
        )}
      </span>{" "}
      {silencedUntilMs > 0 ? (
        <Action role="admin" onClick={() => void endSilence()}>
          End silence
        </Action>
      ) : (
        <FormButton role="admin" form={(forms) => forms.silenceAlert(alert)}>
          Silence
        </FormButton>
      )}
      {refused}
    </>
  );
}

function Receivers(): JSX.Element {
  const { run, refused } = useSubmit();
  const status = useSignal("");
  const test = async (name: string): Promise<void> => {
    status.value = `Sending a test notification to ${name}.`;
    const outcomes = { failed: `The test notification to ${name} failed.`, done: `${name} accepted the test notification.` };
    await run(outcomes, () => send("POST", `/receivers/${name}/test`, {}));
    status.value = "";
  };
  const enable = (name: string): Promise<boolean> =>
    run({ failed: `${name} is still disabled.`, done: `Enabled ${name}.` }, () => send("POST", `/receivers/${name}/disable`, {}));
  const actions = ({ name, disabledUntilMs }: Receiver__Output): JSX.Element => (
    <>
      <Action role="admin" onClick={() => void test(name)}>
        Send test
      </Action>
      {disabledUntilMs > Date.now() ? (
        <Action role="admin" onClick={() => void enable(name)}>
          Enable
        </Action>
      ) : (
        <FormButton role="admin" form={(forms) => forms.disableReceiver(name)}>
          Disable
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
