/** Something that is wrong, what to do, buttons that do it, and a link to what it is about. */
import type { ComponentChildren, JSX } from "preact";
import type { Alert__Output } from "../../gen/roost/v1/alert.ts";
import type { About__Output } from "../../gen/roost/v1/common.ts";
import type { Finding__Output } from "../../gen/roost/v1/doctor.ts";
import { State } from "./basics.tsx";
import { RemedyButton } from "./remedy.tsx";

/** Pools and networks have no page of their own. */
function pathOf({ kind, name }: About__Output): string {
  if (kind === "network") return "/networks";
  return kind === "pool" ? "/storage" : `/${kind}s/${encodeURIComponent(name)}`;
}

export function findingKey({ code, where, subject }: Finding__Output): string {
  return `${code} ${where} ${subject}`;
}

export function FindingLine({ finding, children }: { finding: Finding__Output; children?: ComponentChildren }): JSX.Element {
  const { severity, where, subject, what, about, remedies } = finding;
  return (
    <li>
      <State shape={severity === "error" ? "bad" : "wait"}>
        {[subject.includes(where) ? "" : where, subject, what].filter(Boolean).join(": ")}
      </State>
      <span class="soft">{finding.do}</span>
      <span class="acts">
        {remedies.map((remedy, i) => (
          <RemedyButton key={i} remedy={remedy} />
        ))}
        {about !== null && (
          <a class="btn" href={pathOf(about)}>
            <span class="clip">Open {about.name}</span>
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
