/** The section of the account page that enables and disables two-factor authentication. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { formatCount } from "../../../base/text/words.ts";
import type { CreateTotpSecretResponse__Output, EnableTotpResponse__Output, User__Output } from "../../../gen/roost/v1/user.ts";
import { send } from "../../client/api.ts";
import { Code, DocsLink, StatusBadge } from "../../components/basics.tsx";
import { TextField } from "../../components/form/fields.tsx";
import { useSubmit } from "../../components/form/use-submit.tsx";

type Step =
  | { kind: "status" }
  | { kind: "enable"; secret: string; qrCodeUrl: string }
  | { kind: "recovery-codes"; codes: readonly string[] }
  | { kind: "disable" };

export function TwoFactor({ user, onChange }: { user: User__Output; onChange: () => void }): JSX.Element {
  const step = useSignal<Step>({ kind: "status" });
  const { run, refused } = useSubmit();
  const showStatus = (): void => void (step.value = { kind: "status" });
  const begin = async (): Promise<void> => {
    const [{ secret, uri }, { renderSVG }] = await Promise.all([
      send<CreateTotpSecretResponse__Output>("POST", "/totp/secrets", {}),
      import("uqr"),
    ]);
    step.value = { kind: "enable", secret, qrCodeUrl: `data:image/svg+xml,${encodeURIComponent(renderSVG(uri, { border: 4 }))}` };
  };
  const enable = async (body: object): Promise<void> => {
    const { recoveryCodes } = await send<EnableTotpResponse__Output>("POST", "/totp", body);
    step.value = { kind: "recovery-codes", codes: recoveryCodes };
    onChange();
  };
  const disable = async (body: object): Promise<void> => {
    await send("POST", `/users/${user.id}/totp/disable`, body);
    showStatus();
    onChange();
  };
  const current = step.value;
  return (
    <section class="stack two-factor">
      <h2>Two-factor authentication</h2>
      {current.kind === "status" && (
        <>
          <p>
            <StatusBadge shape={user.hasTotp ? "run" : "off"}>{user.hasTotp ? "Enabled." : "Disabled."}</StatusBadge>{" "}
            {user.hasTotp
              ? `You have ${formatCount(user.recoveryCodesLeft, "recovery code")} left.`
              : "Enable it to require a code from an authenticator app in addition to your password."}{" "}
            <DocsLink page="how-to/access#two-factor" />
          </p>
          {refused}
          <div class="acts">
            <button
              type="button"
              onClick={() =>
                void (user.hasTotp ? (step.value = { kind: "disable" }) : run({ failed: "Could not start the setup.", done: null }, begin))
              }
            >
              {user.hasTotp ? "Disable two-factor authentication" : "Set up two-factor authentication"}
            </button>
          </div>
        </>
      )}
      {current.kind === "enable" && (
        <>
          <p>
            Scan the QR code with your authenticator app, or enter the setup key shown below the code. Enabling two-factor authentication
            ends your other sessions.
          </p>
          <img src={current.qrCodeUrl} width={200} height={200} alt="QR code for your authenticator app" />
          <Code text={current.secret} />
          <ConfirmForm
            verb="Enable"
            codeLabel="Code from the app"
            onSubmit={(proof) => enable({ ...proof, secret: current.secret })}
            onCancel={showStatus}
          />
        </>
      )}
      {current.kind === "recovery-codes" && (
        <>
          <p role="status">
            Two-factor authentication is enabled. Store these recovery codes in a safe place; they will not be shown again. If you lose your
            device, you can use each code once to log in.
          </p>
          <Code text={current.codes.join("\n")} />
          <div class="acts">
            <button type="button" class="main" onClick={showStatus}>
              Done
            </button>
          </div>
        </>
      )}
      {current.kind === "disable" && (
        <ConfirmForm verb="Disable" codeLabel="Authentication code or recovery code" onSubmit={disable} onCancel={showStatus} />
      )}
    </section>
  );
}

interface ConfirmFormProps {
  verb: "Enable" | "Disable";
  codeLabel: string;
  onSubmit: (proof: { password: string; code: string }) => Promise<void>;
  onCancel: () => void;
}

function ConfirmForm({ verb, codeLabel, onSubmit, onCancel }: ConfirmFormProps): JSX.Element {
  const password = useSignal("");
  const code = useSignal("");
  const { run, refused, bindForm } = useSubmit();
  const outcomes = { failed: `Could not ${verb.toLowerCase()} two-factor authentication.`, done: `${verb}d two-factor authentication.` };
  const submit = (): Promise<boolean> => run(outcomes, () => onSubmit({ password: password.value, code: code.value }));
  useLayoutEffect(() => document.getElementById("totp-password")?.focus({ preventScroll: true }), []);
  return (
    <form class="stack" {...bindForm(null, submit)}>
      <div class="even gapped">
        <TextField id="totp-password" label="Your password" isSecret autocomplete="current-password" required value={password} />
        <TextField id="totp-code" label={codeLabel} autocomplete="one-time-code" required value={code} />
      </div>
      {refused}
      <div class="acts">
        <button class="main">{verb} two-factor</button>
        <button type="button" onClick={onCancel}>
          Cancel
        </button>
      </div>
    </form>
  );
}
