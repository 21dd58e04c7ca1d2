/** One wording for the CLI, the web UI and the runs of schedules. */
export function describeFreezeError(freezeError: string): string {
  return `only crash-consistent, because the file systems could not be frozen: ${freezeError}`;
}
