/** Numbers and times as the page writes them. */

const COLLATOR = new Intl.Collator("en", { numeric: true });

/** n2 comes before n10. */
export function compareNames(a: string, b: string): number {
  return COLLATOR.compare(a, b);
}

export function byName(a: { name: string }, b: { name: string }): number {
  return compareNames(a.name, b.name);
}

/** Sizes of VMs and nodes: `512 MiB`, `8 GiB`, `1.5 GiB`, `5.4 TiB`. */
export function formatMemory(mib: number): string {
  if (Math.abs(mib) < 1024) return `${Math.round(mib)} MiB`;
  if (mib >= 2 ** 20) return `${Number((mib / 2 ** 20).toFixed(1))} TiB`;
  return mib % 1024 === 0 ? `${mib / 1024} GiB` : `${(mib / 1024).toFixed(1)} GiB`;
}

/** The cluster's own texts count in MiB: `needs 20480 MiB, 7680 MiB free of 23040`. Other sizes than free room are never rounded: somebody may type them. */
export function convertToGib(text: string): string {
  if (!text.includes(" MiB")) return text;
  return text
    .replaceAll(/(?<=MiB free of )\d+/g, (mib) => formatMemory(Number(mib)))
    .replaceAll(/\b(\d{4,})(?: MiB)? free/g, (_all, mib: string) => `${formatFree(Number(mib))} free`)
    .replaceAll(/\b(\d+) MiB/g, (all, mib: string) => (Number(mib) % 512 === 0 ? formatMemory(Number(mib)) : all));
}

/** Sizes of disks and pools: `20 GiB`, `1.5 TiB`. */
export function formatSize(size: number): string {
  return formatMemory(Math.ceil(size / 2 ** 20));
}

/** What is free, never in MiB so that the numbers of several nodes can be compared: `9.0 GiB`. */
export function formatFree(mib: number): string {
  if (mib >= 2 ** 20) return formatMemory(mib);
  return `${(Math.max(0, Math.floor((mib / 1024) * 10)) / 10).toFixed(1)} GiB`;
}

/** What is missing. It is rounded up as `formatFree` is rounded down, so that both add up to what is needed. */
export function formatShortfall(mib: number): string {
  return mib < 1024 ? formatMemory(mib) : `${(Math.ceil((mib / 1024) * 10) / 10).toFixed(1)} GiB`;
}

/** `4.75 s`. */
export function formatSeconds(ms: number): string {
  return `${Number((ms / 1000).toFixed(2))} s`;
}

/** How long something lasts: `40 s`, `5 min`, `2 h`, `12 days`. */
export function formatAge(ms: number): string {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 90) return `${s} s`;
  if (s < 90 * 60) return `${Math.round(s / 60)} min`;
  if (s < 36 * 3600) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86_400)} days`;
}

/** Making one of these takes a hundred times as long as using it. */
const MINUTE = new Intl.DateTimeFormat("en-GB", { timeStyle: "short" });
const SECOND = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short" });

/** `23:14` for today, else `2 Dec 23:14`. */
export function formatTime(ms: number, exact: "minute" | "second" = "minute"): string {
  const time = (exact === "minute" ? MINUTE : SECOND).format(ms);
  return new Date(ms).toDateString() === new Date().toDateString() ? time : `${DAY.format(ms)} ${time}`;
}

const NUMBER_FORMAT = new Intl.NumberFormat("en");

/** `10,000`. */
export function formatNumber(n: number): string {
  return NUMBER_FORMAT.format(n);
}

/** `1 VM`, `3 VMs`. */
export function pluralize(n: number, noun: string, plural = `${noun}s`): string {
  return `${formatNumber(n)} ${n === 1 ? noun : plural}`;
}

/** The cluster's own texts begin with a small letter, and have no full stop. One that begins with a name keeps it as it is. */
export function toSentence(text: string): string {
  return `${text.replace(/^(if|its?|the|no|node) /, (word) => word.charAt(0).toUpperCase() + word.slice(1))}${/[.?]$|^$/.test(text) ? "" : "."}`;
}

/** `a`, `a and b`, `a, b and 4 more`. */
export function formatNames(all: readonly string[], limit = 3): string {
  if (all.length > limit) return `${all.slice(0, limit - 1).join(", ")} and ${formatNumber(all.length - limit + 1)} more`;
  return all.length < 2 ? (all[0] ?? "") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;
}
