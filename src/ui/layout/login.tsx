/** The login page, and its form, which ./login-prompt.tsx also uses. */
import { useSignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useEffect, useLayoutEffect } from "preact/hooks";
import { ignore, runInBackground } from "../../base/failures.ts";
import type { GetLoginMethodsResponse__Output } from "../../gen/roost/v1/user.ts";
import { type ApiError, send, toApiError } from "../client/api.ts";
import { AllDatacentersLink, Code, ErrorMessage } from "../components/basics.tsx";
import { TextField } from "../components/form/fields.tsx";
import { datacenter } from "../client/datacenter.ts";

export function Login(): JSX.Element {
  return (
    <main class="alone stack gap">
      <h1>Log in to {datacenter === "" ? "roost" : `datacenter ${datacenter}`}</h1>
      <LoginForm onSuccess={() => location.reload()} />
      {datacenter === "" ? (
        <div class="stack">
          <p class="soft">No password? Run this command on a node to get a login link.</p>
          <Code text="roost ui" />
        </div>
      ) : (
        <p class="soft">
          Use your account in that datacenter. <AllDatacentersLink />
        </p>
      )}
    </main>
  );
}

interface LoginFormProps {
  /** The login renews a session, beside a page that must stay as it is. An empty `user` lets anyone log in. */
  again?: { user: string };
  onSuccess: () => void;
  /** More buttons. */
  children?: ComponentChildren;
}

export function LoginForm({ again, onSuccess, children }: LoginFormProps): JSX.Element {
  const prefix = again === undefined ? "" : "login-";
  const user = useSignal(again?.user ?? "");
  const password = useSignal("");
  const code = useSignal("");
  const needsCode = useSignal(false);
  const isBusy = useSignal(false);
  const error = useSignal<ApiError | null>(null);
  /** The identity provider's URL; empty if none is configured. */
  const provider = useSignal("");
  useEffect(() => {
    const load = async (): Promise<void> => {
      const methods = await send<GetLoginMethodsResponse__Output>("GET", "/login").catch(ignore("ApiError"));
      provider.value = methods?.provider ?? "";
    };
    runInBackground("loading login methods", load());
  }, []);
  useLayoutEffect(() => document.getElementById(`${prefix}code`)?.focus(), [needsCode.value]);
  const logIn = async (): Promise<void> => {
    isBusy.value = true;
    error.value = null;
    try {
      await send("POST", "/session", { user: user.value.trim(), password: password.value, code: code.value });
      onSuccess();
    } catch (thrown) {
      const refusal = toApiError(thrown);
      if (refusal.fields.some(({ field }) => field === "code")) needsCode.value = true;
      else error.value = refusal;
      code.value = "";
    } finally {
      isBusy.value = false;
    }
  };
  return (
    <form
      class="stack"
      onSubmit={(event) => {
        event.preventDefault();
        if (!isBusy.value) runInBackground("logging in", logIn());
      }}
    >
      <ErrorMessage what="Login failed." error={error.value} />
      <TextField id={`${prefix}user`} label="Username" readOnly={Boolean(again?.user)} autocomplete="username" required value={user} />
      <TextField id={`${prefix}password`} label="Password" isSecret autocomplete="current-password" required value={password} />
      {needsCode.value && (
        <>
          <TextField id={`${prefix}code`} label="Authentication code" autocomplete="one-time-code" value={code} />
          <p class="small">Enter the code from your authenticator app, or one of your recovery codes.</p>
        </>
      )}
      <div class="acts">
        <button class="main">{isBusy.value ? "Logging in…" : "Log in"}</button>
        {children}
        {provider.value !== "" && datacenter === "" && (
          <a href="/login/provider" target={again === undefined ? "_self" : "_blank"}>
            Log in with {new URL(provider.value).host}
          </a>
        )}
      </div>
    </form>
  );
}
