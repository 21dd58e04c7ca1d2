/** Numbers and times as the page writes them. */

/** Sizes of VMs and nodes: `512 MiB`, `8 GiB`, `1.5 GiB`. */
export function memory(mib: number): string {
  if (Math.abs(mib) < 1024) return `${Math.round(mib)} MiB`;
  return mib % 1024 === 0 ? `${mib / 1024} GiB` : `${(mib / 1024).toFixed(1)} GiB`;
}

/** Sizes of disks and pools: `20 GiB`, `1.5 TiB`. */
export function bytes(size: number): string {
  return size < 2 ** 40 ? memory(Math.ceil(size / 2 ** 20)) : `${Number((size / 2 ** 40).toFixed(1))} TiB`;
}

/** What is free, always in GiB so that the numbers of several nodes can be compared: `9.0 GiB`. */
export function room(mib: number): string {
  return `${(Math.max(0, Math.floor((mib / 1024) * 10)) / 10).toFixed(1)} GiB`;
}

/** `4.75 s`. */
export function seconds(ms: number): string {
  return `${Number((ms / 1000).toFixed(2))} s`;
}

/** How long something lasts: `40 s`, `5 min`, `2 h`, `12 days`. */
export function duration(ms: number): string {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 90) return `${s} s`;
  if (s < 90 * 60) return `${Math.round(s / 60)} min`;
  if (s < 36 * 3600) return `${Math.round(s / 3600)} h`;
  return `${Math.round(s / 86_400)} days`;
}

/** `23:14` for today, else `2 Dec 23:14`. */
export function moment(ms: number, nowMs: number = Date.now()): string {
  const at = new Date(ms);
  const time = at.toLocaleTimeString("en-GB", { hour: "2-digit", minute: "2-digit" });
  return at.toDateString() === new Date(nowMs).toDateString()
    ? time
    : `${at.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${time}`;
}

/** `1 VM`, `3 VMs`. */
export function count(n: number, noun: string, plural = `${noun}s`): string {
  return `${n} ${n === 1 ? noun : plural}`;
}

/** `a`, `a and b`, `a, b and 4 more`. */
export function names(all: readonly string[], most = 3): string {
  if (all.length > most) return `${all.slice(0, most - 1).join(", ")} and ${all.length - most + 1} more`;
  return all.length < 2 ? (all[0] ?? "") : `${all.slice(0, -1).join(", ")} and ${all.at(-1)}`;
}
