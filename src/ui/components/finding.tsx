/** A finding or alert: its title, its reason, and buttons that fix it. */
import type { ReadonlySignal } from "@preact/signals";
import type { ComponentChildren, JSX } from "preact";
import { useRef } from "preact/hooks";
import type { Alert__Output } from "../../gen/roost/v1/alert.ts";
import type { CheckGap__Output, DiagnoseResponse__Output, Finding__Output } from "../../gen/roost/v1/doctor.ts";
import { read } from "../client/api.ts";
import { type QueryResult, PERIODIC, useLoader } from "../client/store.ts";
import { objectPath, path } from "../router.ts";
import { Prose, StatusBadge } from "./basics.tsx";
import { RemedyButton } from "./remedy.tsx";
import { findingKey as toKey, formatGap } from "../../model/health/finding.ts";

export function findingKey({ code, location, subject }: Finding__Output): string {
  return toKey({ code, where: location, subject });
}

export function FindingLine({ finding, children }: { finding: Finding__Output; children?: ComponentChildren }): JSX.Element {
  const { severity, title, message, hint, object, remedies } = finding;
  const buttons = remedies.map((remedy, i) => <RemedyButton key={i} remedy={remedy} />);
  const isStorage = finding.code.startsWith("storage-");
  const href = isStorage ? "/cluster-storage" : object && objectPath(object);
  const link = href !== null && href !== path.value && (
    <a key="open" class="btn" href={href}>
      <span class="clip">Open {isStorage ? "cluster storage" : object?.name}</span>
    </a>
  );
  return (
    <li>
      <StatusBadge shape={severity === "error" ? "bad" : "wait"}>{title}</StatusBadge>
      <span class="soft">
        <Prose text={message} />
      </span>
      <span class="acts">
        {/* Fencing a node is disruptive, so looking at it comes first. */}
        {object?.kind === "node" ? [link, ...buttons] : [...buttons, link]}
        {children}
      </span>
      <details class="fix" hidden={hint === ""}>
        <summary>How to fix this</summary>
        <ul>
          {splitSteps(hint).map((step) => (
            <li key={step}>
              <Prose text={step} />
            </li>
          ))}
        </ul>
      </details>
    </li>
  );
}

/** Splits at the semicolons that are not inside a command. */
function splitSteps(hint: string): string[] {
  return hint.split(/; (?=(?:[^`]*`[^`]*`)*[^`]*$)/);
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
    if (last.current?.findings.length === 0 && last.current.gaps.length === 0) return last.current;
    return (last.current = await read<DiagnoseResponse__Output>("/doctor", {}, left));
  });
}

/** Merges firing alerts with findings that are too recent to be alerts. Errors come first. */
export function mergeProblems(
  alerts: readonly Alert__Output[] | undefined,
  diagnosis: DiagnoseResponse__Output | null,
  others: readonly Finding__Output[] = [],
): (Alert__Output | Finding__Output)[] {
  const findings = new Map([...(diagnosis?.findings ?? []), ...others].map((one) => [findingKey(one), one]));
  // The leader takes longer to resolve an alert than the doctor needs to see the fix.
  const resolved = new Set(diagnosis?.resolvedAlerts);
  const lasting = (alerts ?? []).filter(({ id, endedAtMs }) => endedAtMs === 0 && !resolved.has(id));
  const known = new Set(lasting.map(findingKey));
  // An alert's text is that of its last change, and the finding's is current.
  const reworded = lasting.map((alert) => ({ ...alert, ...findings.get(findingKey(alert)) }));
  const all = [...reworded, ...[...findings.values()].filter((finding) => !known.has(findingKey(finding)))];
  const explained = new Set(
    all.flatMap(({ code, location }) => (code.startsWith("storage-") ? "storage" : EXPLAIN_GAPS.has(code) ? location : [])),
  );
  const gaps = (diagnosis?.gaps ?? []).filter(({ location }) => !explained.has(location)).map(describeGap);
  return [...all, ...gaps].toSorted((a, b) => Number(b.severity === "error") - Number(a.severity === "error"));
}

const EXPLAIN_GAPS = new Set(["node", "node-down", "unasked", "unchecked", "hypervisor", "keeper"]);

function describeGap(gap: CheckGap__Output): Finding__Output {
  const { location } = gap;
  const title = "Not everything could be checked";
  return {
    code: "unchecked",
    severity: "warning",
    location,
    subject: location,
    title,
    message: formatGap(gap),
    hint: "",
    object: null,
    remedies: [],
    suggestions: [],
  };
}
