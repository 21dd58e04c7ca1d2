/** The menu in the top bar: who is logged in, help, and logout. */
import type { JSX } from "preact";
import { datacenter } from "../client/datacenter.ts";
import { send } from "../client/api.ts";
import { caller } from "../client/store.ts";
import { DocsLink } from "../components/basics.tsx";
import { Menu } from "../components/menu.tsx";
import { formatNames } from "../format/text.ts";
import { showShortcuts } from "./shortcuts.tsx";

export function AccountMenu(): JSX.Element {
  const name = caller.value?.name ?? "";
  const { role = "", vdcs = {} } = caller.value?.grants ?? {};
  const roles = [...(role === "" ? [] : [`cluster ${role}`]), ...Object.entries(vdcs).map(([vdc, held]) => `${held} in ${vdc}`)];
  return (
    <Menu
      kind="plain"
      label={
        <>
          <span class="hear">Account: </span>
          {name}
        </>
      }
    >
      <p>
        <b>{name}</b>
        <br />
        <span class="small">{roles.length === 0 ? "No roles" : `${roles.length === 1 ? "Role" : "Roles"}: ${formatNames(roles, 5)}`}</span>
      </p>
      <hr />
      <a href="/account">Account settings</a>
      <DocsLink page="">Documentation</DocsLink>
      <button type="button" onClick={showShortcuts}>
        Keyboard shortcuts
      </button>
      <hr />
      <button type="button" onClick={() => void logOut()}>
        Log out{datacenter !== "" && ` of ${datacenter}`}
      </button>
    </Menu>
  );
}

async function logOut(): Promise<void> {
  await send("DELETE", "/session").catch((thrown: unknown) =>
    alert(
      `You are logged out of this browser, but the session could not be ended and stays valid until it expires: ${(thrown as Error).message}`,
    ),
  );
  location.reload();
}
