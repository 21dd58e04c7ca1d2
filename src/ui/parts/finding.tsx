/** Something that is wrong, what to do, and a button to the page where that is done. */
import type { ComponentChildren, JSX } from "preact";
import type { Alert__Output } from "../../gen/roost/v1/alert.ts";
import type { Finding__Output } from "../../gen/roost/v1/doctor.ts";
import { nodes, vmsByName } from "../store.ts";
import { State } from "./basics.tsx";

function placeOf({ code, where, subject, do: todo }: Finding__Output): { href: string; name: string } | null {
  const task = /roost task show (\w+)/.exec(todo)?.[1];
  if (task !== undefined) return { href: `/tasks/${task}`, name: "the task" };
  const vm = subject.replace(/^vm /, "");
  if (vmsByName.value.has(vm)) return { href: `/vms/${encodeURIComponent(vm)}`, name: vm };
  if (/pool|volume/.test(code) || todo.includes("roost pool")) return { href: "/storage", name: "the pools" };
  return nodes.value.some(({ name }) => name === where) ? { href: `/nodes/${encodeURIComponent(where)}`, name: where } : null;
}

export function findingKey({ code, where, subject }: Finding__Output): string {
  return `${code} ${where} ${subject}`;
}

export function FindingLine({ finding, children }: { finding: Finding__Output; children?: ComponentChildren }): JSX.Element {
  const { severity, where, subject, what } = finding;
  const place = placeOf(finding);
  return (
    <li>
      <State shape={severity === "error" ? "bad" : "wait"}>
        {[subject.includes(where) ? "" : where, subject, what].filter(Boolean).join(": ")}
      </State>
      <span class="soft">{finding.do}</span>
      <span class="acts">
        {place !== null && (
          <a class="btn" href={place.href}>
            <span class="clip">Open {place.name}</span>
          </a>
        )}
        {children}
      </span>
    </li>
  );
}

/** The alerts that last, and what the doctor finds beside them, which becomes an alert if it lasts. Errors come first. */
export function problemsOf(
  alerts: readonly Alert__Output[] = [],
  findings: readonly Finding__Output[] = [],
): (Alert__Output | Finding__Output)[] {
  const lasting = alerts.filter(({ endedAtMs }) => endedAtMs === 0);
  const known = new Set(lasting.map(findingKey));
  const all = [...lasting, ...findings.filter((finding) => !known.has(findingKey(finding)))];
  return all.toSorted((a, b) => Number(b.severity === "error") - Number(a.severity === "error"));
}
