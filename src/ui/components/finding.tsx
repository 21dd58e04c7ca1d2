/** Something that is wrong, what to do, buttons that do it, and a link to what it is about. */
import type { ReadonlySignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useRef } from "preact/hooks";
import type { Alert__Output } from "../../gen/roost/v1/alert.ts";
import type { ObjectRef__Output } from "../../gen/roost/v1/common.ts";
import type { DiagnoseResponse__Output, Finding__Output } from "../../gen/roost/v1/doctor.ts";
import { read } from "../client/api.ts";
import { type QueryResult, PERIODIC, useLoader } from "../client/store.ts";
import { StatusBadge } from "./basics.tsx";
import { RemedyButton } from "./remedy.tsx";

/** Pools and networks have no page of their own. */
function subjectPath({ kind, name }: ObjectRef__Output): string {
  if (kind === "network") return "/networks";
  return kind === "pool" ? "/storage" : `/${kind}s/${encodeURIComponent(name)}`;
}

export function findingKey({ code, location, subject }: Finding__Output): string {
  return `${code} ${location} ${subject}`;
}

export function FindingLine({ finding, children }: { finding: Finding__Output; children?: ComponentChildren }): JSX.Element {
  const { severity, location, subject, message, object, remedies } = finding;
  return (
    <li>
      <StatusBadge shape={severity === "error" ? "bad" : "wait"}>
        {[subject.includes(location) ? "" : location, subject, message].filter(Boolean).join(": ")}
      </StatusBadge>
      <span class="soft">{finding.hint}</span>
      <span class="acts">
        {remedies.map((remedy, i) => (
          <RemedyButton key={i} remedy={remedy} />
        ))}
        {object !== null && (
          <a class="btn" href={subjectPath(object)}>
            <span class="clip">Open {object.name}</span>
          </a>
        )}
        {children}
      </span>
    </li>
  );
}

/** Runs the doctor after relevant events. While it finds problems it also runs every few seconds, because a fix on a host causes no event. */
export function useDoctor(isWanted: boolean): ReadonlySignal<QueryResult<DiagnoseResponse__Output>> {
  const last = useRef<DiagnoseResponse__Output | null>(null);
  const invalidate = ({ kind }: { kind: string }): boolean => {
    const isRelevant = kind.startsWith("node.state") || kind.startsWith("alert");
    if (isRelevant) last.current = null;
    return isRelevant;
  };
  return useLoader(isWanted ? "/doctor" : "", [PERIODIC, invalidate], async (left) => {
    if (last.current?.findings.length === 0) return last.current;
    return (last.current = await read<DiagnoseResponse__Output>("/doctor", {}, left));
  });
}

/** The alerts that last, and what the doctor finds beside them, which becomes an alert if it lasts. Errors come first. */
export function mergeProblems(
  alerts: readonly Alert__Output[] | undefined,
  diagnosis: DiagnoseResponse__Output | null,
): (Alert__Output | Finding__Output)[] {
  const findings = diagnosis?.findings ?? [];
  // The leader takes longer to resolve an alert than the doctor needs to see the fix.
  const resolved = new Set(diagnosis?.resolvedAlerts);
  const lasting = (alerts ?? []).filter(({ id, endedAtMs }) => endedAtMs === 0 && !resolved.has(id));
  const known = new Set(lasting.map(findingKey));
  const all = [...lasting, ...findings.filter((finding) => !known.has(findingKey(finding)))];
  return all.toSorted((a, b) => Number(b.severity === "error") - Number(a.severity === "error"));
}
