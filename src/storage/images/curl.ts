/** Downloads from the internet with curl. */
import { PRIVILEGES } from "../../base/process/privileges.ts";
import {
  type RunResult,
  lastOutputLine,
  notInstalledError,
  ProgramError,
  type RunLimit,
  type RunOptions,
  runProgram,
} from "../../base/process/run.ts";

const CONNECT_SECONDS = 10;
const COMMAND_NOT_FOUND = 127;
/** Exit codes of curl, see its man page. */
export const CURL_EXIT = { httpError: 22, cannotWrite: 23, cannotResume: 33 };

/** Prints the response. */
export function curl(url: string, options: RunOptions & RunLimit): Promise<RunResult> {
  return runProgram("curl", listArguments(url, []), { ...options, privileges: PRIVILEGES.webRequest, package: "curl" });
}

/**
 * Writes the response into an existing file in a pool, and prints its headers. Zeros become holes, so the file's size lags behind during a run of them.
 * @param to `socketPath` stands in for the URL's server. The file is cut off at `offset` first, so that each hole reads as zeros.
 * @param more options of curl(1)
 */
export async function curlToFile(
  url: string,
  { path, offset, socketPath }: { path: string; offset: number; socketPath?: string | undefined },
  more: readonly string[],
  options: RunOptions & RunLimit,
): Promise<RunResult> {
  const via = socketPath === undefined ? [] : ["--unix-socket", socketPath, "--noproxy", "*", "--max-redirs", "0"];
  const script = `
    dir=$(mktemp -d) && trap 'rm -r "$dir"' EXIT && mkfifo "$dir/headers" || exit
    # A jail has no /dev/fd. Descriptor 3 ends cat even if curl never opens the pipe.
    cat "$dir/headers" &
    curl "$@" --dump-header "$dir/headers" 3>"$dir/headers" |
      { dd of="$0" bs=64K seek=${offset} oflag=seek_bytes conv=sparse status=none || exit ${CURL_EXIT.cannotWrite}; }
    code=$?; wait; exit $code`;
  try {
    return await runProgram("bash", ["-o", "pipefail", "-c", script, path, ...listArguments(url, [...more, ...via])], {
      ...options,
      privileges: PRIVILEGES.download,
      files: { write: [path], sockets: socketPath === undefined ? [] : [socketPath] },
    });
  } catch (error) {
    if (!(error instanceof ProgramError && error.exit === COMMAND_NOT_FOUND)) throw error;
    throw notInstalledError("curl", { ...options, package: "curl" }, error);
  }
}

function listArguments(url: string, more: readonly string[]): string[] {
  // Do not follow a redirect from HTTPS to HTTP.
  const protocols = url.startsWith("https:") ? "=https" : "=http,https";
  return [
    ["--disable", "--silent", "--show-error", "--fail", "--globoff", "--location", "--max-redirs", "10"],
    ["--proto", protocols, "--proto-redir", protocols, "--connect-timeout", String(CONNECT_SECONDS)],
    [...more, "--url", url],
  ].flat();
}

/** Extracts curl's error message. */
export function describeCurlError({ stderr }: ProgramError): string {
  return lastOutputLine(stderr).replace(/^curl: \(\d+\) /, "");
}
