/** Asks for a recent login, on top of any open form, which keeps what was typed. */
import type { JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { ignore, runInBackground } from "../../base/failures.ts";
import type { GetCallerResponse__Output } from "../../gen/roost/v1/user.ts";
import { isRoot } from "../../model/access/user.ts";
import { read } from "../client/api.ts";
import { datacenter } from "../client/datacenter.ts";
import { endLoginPrompt, pendingLogin } from "../client/recent-login.ts";
import { caller, useQuery } from "../client/store.ts";
import { LoginForm } from "./login.tsx";

export function LoginPrompt(): JSX.Element | null {
  // The first users may have been added since the page was loaded.
  const { value, error } = useQuery<GetCallerResponse__Output>(pendingLogin.value === null ? "" : "/caller", []).value;
  const current = error === null ? value : caller.value;
  return current && <LoginDialog name={current.name} hasUsers={current.hasUsers} />;
}

const LOGGED_IN = "logged-in";

function LoginDialog({ name, hasUsers }: { name: string; hasUsers: boolean }): JSX.Element {
  const dialog = useRef<HTMLDialogElement>(null);
  const closeIfRecent = async (): Promise<void> => {
    const current = await read<GetCallerResponse__Output>("/caller").catch(ignore("ApiError"));
    if (current === undefined || current.needsRecentLogin) return;
    caller.value = current;
    dialog.current?.close(LOGGED_IN);
  };
  const checkSession = (): void => runInBackground("checking the session", closeIfRecent());
  useLayoutEffect(() => {
    dialog.current?.showModal();
    if (!isRoot(name)) dialog.current?.querySelector<HTMLElement>("[type=password]")?.focus();
    // A login link and the identity provider log in another tab, which replaces the session's key in the storage.
    addEventListener("storage", checkSession);
    return () => removeEventListener("storage", checkSession);
  }, []);
  const cancel = (
    <button type="button" onClick={() => dialog.current?.close()}>
      Cancel
    </button>
  );
  return (
    <dialog
      ref={dialog}
      aria-labelledby="login-title"
      onClose={({ currentTarget }) => endLoginPrompt(currentTarget.returnValue === LOGGED_IN)}
    >
      <div class="stack">
        <div>
          <h2 id="login-title">Log in again</h2>
          <p class="soft">For security, this needs a recent login. What you have entered is kept.</p>
        </div>
        {hasUsers && (
          <LoginForm again={{ user: isRoot(name) ? "" : name }} onSuccess={checkSession}>
            {cancel}
          </LoginForm>
        )}
        {datacenter === "" && isRoot(name) && (
          <p>
            {hasUsers ? "Or run" : "Run"} <code>roost ui</code> on a node, and open its link at this address in another tab.
          </p>
        )}
        {!hasUsers && <div class="acts">{cancel}</div>}
      </div>
    </dialog>
  );
}
