/** Who comes without a session logs in here. */
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import type { GetLoginMethodsResponse__Output } from "../../gen/roost/v1/user.ts";
import { ApiError, send } from "../client/api.ts";
import { Code, ErrorMessage } from "../components/basics.tsx";
import { TextField } from "../components/form/fields.tsx";

export function Login(): JSX.Element {
  const user = useSignal("");
  const password = useSignal("");
  const refusal = useSignal<ApiError | null>(null);
  /** The identity provider's URL; empty: there is none. */
  const provider = useSignal("");
  useEffect(() => {
    const ask = async (): Promise<void> => {
      const ways = await send<GetLoginMethodsResponse__Output>("GET", "/login").catch(() => null);
      provider.value = ways?.provider ?? "";
    };
    void ask();
  }, []);
  const logIn = async (): Promise<void> => {
    try {
      await send("POST", "/session", { user: user.value, password: password.value });
      location.reload();
    } catch (error) {
      if (error instanceof ApiError) refusal.value = error;
    }
  };
  return (
    <main class="alone stack gap">
      <h1>Log in to roost</h1>
      <ErrorMessage what="You are not logged in." error={refusal.value} />
      <form
        class="stack"
        onSubmit={(event) => {
          event.preventDefault();
          void logIn();
        }}
      >
        <TextField id="user" label="User" autocomplete="username" required value={user} />
        <TextField id="password" label="Password" isSecret autocomplete="current-password" required value={password} />
        <div class="acts">
          <button class="main">Log in</button>
          {provider.value !== "" && (
            <a href="/login/provider" target="_self">
              Log in at {new URL(provider.value).host}
            </a>
          )}
        </div>
      </form>
      <div class="stack">
        <p class="soft">Without a password: run this where you use roost, and open its link.</p>
        <Code text="roost ui" />
      </div>
    </main>
  );
}
