/** What `top`, `ps` and the service manager call a process. Node calls itself MainThread. */
import { writeFileSync } from "node:fs";

/** @param name at most 15 characters; the command line stays as it is */
export function setProcessName(name: string): void {
  try {
    writeFileSync("/proc/self/comm", name);
  } catch {
    // Only people would miss it.
  }
}
