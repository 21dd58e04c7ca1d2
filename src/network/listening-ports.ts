/** Finds the ports in use on the host, so that port forwards do not hijack them. Pure. */
import { isManagedInterface } from "./interface-names.ts";

export const LIST_LISTENERS = ["ss", "--no-header", "--listening", "--numeric", "--tcp", "--udp"];

/**
 * Ports as `80/tcp`, from what `LIST_LISTENERS` prints.
 * @param gateways forwards leave these addresses alone, and loopback too
 */
export function parseListeningPorts(text: string, gateways: readonly string[]): Set<string> {
  const ports = text.split("\n").flatMap((line) => {
    const [protocol, , , , local = ""] = line.split(/\s+/);
    const [, host, device = "", port] = /^(.+?)(?:%(.+))?:(\d+)$/.exec(local) ?? [];
    const isApart =
      host === undefined || host.startsWith("127.") || host === "[::1]" || gateways.includes(host) || isManagedInterface(device);
    return isApart ? [] : [`${port}/${protocol}`];
  });
  return new Set(ports);
}
