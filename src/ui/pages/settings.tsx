/** The cluster's settings, each with its default and its meaning. */
import { Filter, filter } from "../components/filter.tsx";
import { useSignal } from "@preact/signals";
import type { JSX } from "preact";
import { formatSetting } from "../../base/units.ts";
import type { ListSettingsResponse__Output, Setting__Output } from "../../gen/roost/v1/cluster.ts";
import { FormButton, showForm } from "../components/form/button.tsx";
import { Action, Skeleton, ErrorMessage } from "../components/basics.tsx";
import { hasRole, useQuery } from "../client/store.ts";

export function Settings(): JSX.Element {
  const { value, error } = useQuery<ListSettingsResponse__Output>("/settings", ["cluster.setting"]).value;
  const all = value?.settings ?? [];
  const changed = all.filter((setting) => setting.value !== setting.defaultValue);
  const shown = all
    .filter(({ key, description }) => `${key} ${description}`.toLowerCase().includes(filter.value.toLowerCase()))
    .toSorted((a, b) => Number(b.value !== b.defaultValue) - Number(a.value !== a.defaultValue));
  return (
    <>
      <h1>
        {value === null
          ? "Settings"
          : changed.length === 0
            ? "All settings have their defaults."
            : `${changed.length} of ${all.length} settings were changed.`}
      </h1>
      <ErrorMessage what="The settings could not be read." error={error} />
      {value === null && error === null && <Skeleton />}
      <div class="stack">
        <Filter by="ha, a word" />
        <table class="settings">
          <tbody>
            {shown.map((setting) => (
              <SettingRow key={setting.key} setting={setting} />
            ))}
          </tbody>
        </table>
      </div>
      <p class="soft">
        <a href="/licenses.txt" target="_blank" rel="noopener">
          Licences
        </a>{" "}
        of the packages that roost has in it
      </p>
    </>
  );
}

function SettingRow({ setting }: { setting: Setting__Output }): JSX.Element {
  const typed = useSignal<string | null>(null);
  const value = formatSetting(setting.key, setting.value);
  const change = (): void => {
    const text = typed.value ?? value;
    typed.value = null;
    void showForm((forms) => ({ ...forms.changeSetting(setting), typed: { value: text } }));
  };
  const isChanged = setting.value !== setting.defaultValue;
  return (
    <tr>
      <td>
        {isChanged ? <b>{setting.key}</b> : setting.key}
        <div class="small">{setting.description}</div>
        {setting.ignoredReason !== "" && <div class="soft">{setting.ignoredReason}</div>}
      </td>
      <td class="value">
        {hasRole("admin", null) ? (
          <input
            aria-label={setting.key}
            value={typed.value ?? value}
            title={setting.expected}
            onKeyDown={(event) => event.key === "Enter" && typed.value !== null && change()}
            onInput={(event) => (typed.value = event.currentTarget.value)}
          />
        ) : (
          value
        )}
        {typed.value !== null && typed.value !== value && (
          <Action role="admin" onClick={change}>
            Set
          </Action>
        )}
        {isChanged && typed.value === null && (
          <FormButton role="admin" form={(forms) => forms.resetSetting(setting)}>
            Back to {formatSetting(setting.key, setting.defaultValue) || "the default"}
          </FormButton>
        )}
      </td>
    </tr>
  );
}
