/** Small components that most pages use. */
import { signal, useSignal } from "@preact/signals";
import { type ComponentChildren, createContext, type JSX, type Ref } from "preact";
import { useContext, useEffect, useRef } from "preact/hooks";
import type { Role } from "../../model/access/rbac.ts";
import type { ApiError } from "../client/api.ts";
import { query } from "../router.ts";
import { canUseVm, hasQuorum, hasRole, canViewCluster, nodes, vmsByName, shownErrors, useListed, type VmRow } from "../client/store.ts";
import { type HintPart, labelFieldPath, splitHint } from "../format/hints.ts";
import { formatAge } from "../format/text.ts";
import { datacenter } from "../client/datacenter.ts";
import { askForLogin } from "../client/recent-login.ts";
import { suggestions } from "../client/suggestions.ts";

/** run: healthy. go: in progress. wait: pending or degraded. off: stopped or unused. bad: failed. */
export type Shape = "run" | "go" | "wait" | "off" | "bad";

/** A status icon, always with a label, so that color and shape are never the only cue. */
export function StatusBadge({ shape, children }: { shape: Shape; children: ComponentChildren }): JSX.Element {
  return <span class={`st ${shape}`}>{children}</span>;
}

export interface ActionProps {
  children: ComponentChildren;
  onClick: () => void;
  /** Why the action is unavailable, or null. A blocked button stays focusable so that it can give the reason. */
  blocked?: string | null;
  kind?: "main" | undefined;
  /** True for read-only actions, which need neither a role nor quorum. */
  reads?: boolean;
  /** The role that the API requires, cluster-wide or in `vdc`. The button is hidden from users without it. */
  role?: Role;
  vdc?: string | null;
  /** Instead of a role: the action needs only the permission to use these VMs. */
  uses?: readonly VmRow[] | undefined;
}

/** A button that changes the cluster. It is blocked automatically while there is no quorum. */
export function Action({
  children,
  onClick,
  blocked = null,
  kind,
  reads = false,
  role = "operator",
  vdc = null,
  uses,
}: ActionProps): JSX.Element | null {
  if (!reads && !(uses?.every(canUseVm) ?? hasRole(role, vdc))) return null;
  const reason = !reads && !hasQuorum.value ? "the cluster has no quorum" : blocked;
  return (
    <button
      type="button"
      class={kind}
      title={reason === null ? undefined : `Unavailable: ${reason}`}
      aria-disabled={reason === null ? undefined : true}
      onClick={reason === null ? onClick : undefined}
    >
      {children}
      {reason !== null && <span class="hear">, unavailable: {reason}</span>}
    </button>
  );
}

/** Lowercase names that are never capitalized. */
const PROPER_NAMES: ReadonlySet<string> = new Set(["roost", "libvirt", "systemd", "nftables", "dnsmasq"]);

/** Capitalizes a server message, unless it starts with a name. */
export function capitalize(text: string): string {
  const [word] = /^[a-z]+(?=[ ,]|$)/.exec(text) ?? [];
  if (word === undefined || PROPER_NAMES.has(word) || vmsByName.peek().has(word) || nodes.peek().some(({ name }) => name === word))
    return text;
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** The labels of the open form's fields, by their flags without dashes. */
export const FlagLabels = createContext<Readonly<Record<string, string>>>({});

export function renderHintPart(part: HintPart): ComponentChildren {
  if (typeof part === "string") return part;
  if ("code" in part) return <code>{part.code}</code>;
  return (
    <a class="in-text" href={part.href} data-command={part.command} target={part.href.startsWith("/docs/") ? "_blank" : undefined}>
      {part.text}
    </a>
  );
}

/** A message or hint from the server as a sentence, with links for its commands. Titles and cells pass `period={false}`. */
export function Prose({ text, period = true }: { text: string; period?: boolean }): JSX.Element {
  const labels = useContext(FlagLabels);
  return (
    <>
      {splitHint(capitalize(text), labels, suggestions).map(renderHintPart)}
      {period && /[^.?!]$/.test(text) && "."}
    </>
  );
}

/** A link to the documentation that the node serves. @param page `how-to/NAME` or `how-to/NAME#TOPIC` */
export function DocsLink({ page, children = "Learn more" }: { page: string; children?: ComponentChildren }): JSX.Element {
  return (
    <a href={`/docs/${page}`} target="_blank">
      {children}
    </a>
  );
}

/** Shows what failed, why, and what to do about it. */
export function ErrorMessage({ what, error }: { what: string; error: ApiError | null }): JSX.Element | null {
  useListed(shownErrors, error);
  if (error === null) return null;
  const violations = error.fields.map(({ field, message }) => (field === "" ? message : `${labelFieldPath(field)}: ${message}`));
  return (
    <p class="note bad" role="alert">
      <b class="st bad">{what}</b>{" "}
      {error.needsLogin ? (
        <span>
          For security, this needs a recent login.{" "}
          <button type="button" onClick={() => void askForLogin()}>
            Log in again
          </button>
        </span>
      ) : (
        <span>
          <Prose text={violations.join("; ") || error.message} /> <Prose text={error.hint} />
        </span>
      )}
    </p>
  );
}

/** A node's name, linked if the user can view its page. */
export function NodeName({ name }: { name: string }): JSX.Element {
  return canViewCluster() ? <a href={`/nodes/${encodeURIComponent(name)}`}>{name}</a> : <>{name}</>;
}

/** The current time, updated every second. */
export const clock = signal(Date.now());
setInterval(() => (clock.value = Date.now()), 1_000);

/** The time since `ms`. Opts out of live regions, or screen readers would announce every second. */
export function Since({ ms }: { ms: number }): JSX.Element {
  return <span aria-live="off">{formatAge(clock.value - ms)}</span>;
}

/** One row of a `dl`. */
export function DetailRow({ name, value }: { name: string; value: ComponentChildren }): JSX.Element {
  return (
    <>
      <dt>{name}</dt>
      <dd>{value}</dd>
    </>
  );
}

/** Placeholder lines shown while loading. */
export function Skeleton({ lines = 3 }: { lines?: number }): JSX.Element {
  return (
    <div class="stack" aria-busy="true">
      {Array.from({ length: lines }, (_, line) => (
        <span key={line} class="ghost" />
      ))}
    </div>
  );
}

/** A code block with a Copy button. */
export function Code({ text }: { text: string }): JSX.Element {
  const copied = useSignal(false);
  const copy = async (): Promise<void> => {
    await navigator.clipboard.writeText(text);
    copied.value = true;
    setTimeout(() => (copied.value = false), 2_000);
  };
  return (
    <pre class="code" tabIndex={0}>
      {text}
      <button type="button" onClick={() => void copy()}>
        {copied.value ? "Copied" : "Copy"}
      </button>
    </pre>
  );
}

/** The shell commands that do the same as a form. */
export function EquivalentCommand({ texts, hasYaml = false }: { texts: readonly string[]; hasYaml?: boolean }): JSX.Element {
  return (
    <details>
      <summary>Equivalent command{hasYaml && " and YAML"}</summary>
      <div class="stack">
        {datacenter !== "" && <Code text={`export ROOST_CONTEXT=${datacenter}`} />}
        {texts
          .filter((text) => datacenter === "" || !text.startsWith("curl "))
          .map((text) => (
            <Code key={text} text={text} />
          ))}
      </div>
    </details>
  );
}

/** Leaves another datacenter. */
export function AllDatacentersLink(): JSX.Element {
  return (
    <a href="/datacenters" target="_self" data-switch>
      Back to all datacenters
    </a>
  );
}

/** Tabs stored in the URL (`?tab=where`), so that links open the same one. The first is the default. */
export function Tabs({ label, tabs, name = "tab" }: { label: string; tabs: Record<string, string>; name?: string }): JSX.Element {
  const open = activeTab(tabs, name);
  return (
    <nav ref={useScrollToCurrent(open)} class="tabs" aria-label={label}>
      {Object.entries(tabs).map(([key, text]) => (
        <a key={key} href={hrefWith(name, key)} aria-current={key === open ? "page" : undefined}>
          {text}
        </a>
      ))}
    </nav>
  );
}

/** On a phone, the sidebar and the tabs scroll sideways. This keeps the current link in view. */
export function useScrollToCurrent(current: string | undefined): Ref<HTMLElement> {
  const bar = useRef<HTMLElement>(null);
  useEffect(() => {
    const left = bar.current?.querySelector<HTMLElement>("[aria-current]")?.offsetLeft ?? 0;
    bar.current?.scrollTo({ left: left - innerWidth / 2 });
  }, [current]);
  return bar;
}

export function activeTab(tabs: Record<string, string>, name = "tab"): string {
  const selected = query.value.get(name) ?? "";
  return Object.hasOwn(tabs, selected) ? selected : (Object.keys(tabs)[0] ?? "");
}

/** The current query string with one parameter changed. Null removes it. */
export function hrefWith(name: string, value: string | null): string {
  const next = new URLSearchParams(query.value);
  if (value === null) next.delete(name);
  else next.set(name, value);
  return `?${next}`;
}
