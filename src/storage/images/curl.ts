/** Downloads from the internet with curl. */
import {
  cleanEnvironment,
  type RunResult,
  lastOutputLine,
  type ProgramError,
  type RunLimit,
  type RunOptions,
  runProgram,
} from "../../base/process/run.ts";

const CONNECT_SECONDS = 10;

/** The agent's proxy and CA settings. */
const INHERITED_ENV = ["http_proxy", "https_proxy", "no_proxy", "HTTPS_PROXY", "NO_PROXY", "CURL_CA_BUNDLE"];

/** @param more options of curl(1) */
export function curl(url: string, more: readonly string[], options: RunOptions & RunLimit): Promise<RunResult> {
  // Do not follow a redirect from HTTPS to HTTP.
  const protocols = url.startsWith("https:") ? "=https" : "=http,https";
  const words = [
    ["--disable", "--silent", "--show-error", "--fail", "--globoff", "--location", "--max-redirs", "10"],
    ["--proto", protocols, "--proto-redir", protocols, "--connect-timeout", String(CONNECT_SECONDS)],
    [...more, "--url", url],
  ].flat();
  const env = { ...cleanEnvironment(), ...Object.fromEntries(INHERITED_ENV.map((name) => [name, process.env[name]])) };
  return runProgram("curl", words, { ...options, env, package: "curl" });
}

/** Extracts curl's error message. */
export function describeCurlError({ stderr }: ProgramError): string {
  return lastOutputLine(stderr).replace(/^curl: \(\d+\) /, "");
}
