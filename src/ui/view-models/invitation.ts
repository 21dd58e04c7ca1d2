/** What an admin sends to a new user. */
import { splitHostPort, webOrigin } from "../../base/host-port.ts";
import { formatCommand } from "../format/shell-commands.ts";

/** 32 characters, so that a random byte picks each equally often. It omits those that look alike. */
const PASSWORD_ALPHABET = "abcdefghijkmnpqrstuvwxyz23456789";

/** Returns 100 random bits in groups of five characters. */
export function generatePassword(): string {
  const characters = [...crypto.getRandomValues(new Uint8Array(20))].map((byte) => PASSWORD_ALPHABET[byte % PASSWORD_ALPHABET.length]);
  return characters.join("").replaceAll(/.{5}(?!$)/g, "$&-");
}

function isLoopback(url: string): boolean {
  return /^(localhost|127\.[\d.]+|::1)$/.test(splitHostPort(new URL(url).host).host);
}

export interface InvitationFacts {
  clusterName: string;
  user: string;
  password: string;
  /** The origin at which the admin has the web UI open. */
  origin: string;
  /** The API addresses of the voters. */
  voters: readonly string[];
  caFingerprint: string;
}

/** `isLocalOnly`: no URL in the text is reachable from another machine. */
export function buildInvitation(facts: InvitationFacts): { text: string; isLocalOnly: boolean } {
  const { clusterName, user, password, origin, voters, caFingerprint } = facts;
  // The admin may be using an SSH tunnel, or a browser on the node itself.
  const reachable = [...new Set([origin, ...voters.map(webOrigin)])].filter((url) => !isLoopback(url));
  const [url = origin, ...others] = reachable;
  const text = [
    `You have an account on the roost cluster ${clusterName}.`,
    "",
    `Web UI: ${url}`,
    ...(others.length === 0 ? [] : [`Alternative addresses: ${others.join(", ")}`]),
    `Username: ${user}`,
    `Password: ${password}`,
    "",
    "After you log in, change your password under Account settings.",
    "",
    "If your browser shows a certificate warning, ask your administrator for the output of `roost cluster browser-ca`, and import it.",
    "",
    "To log in from the command line:",
    formatCommand(["login", voters[0] ?? "HOST:PORT"], { user, fingerprint: caFingerprint }),
  ].join("\n");
  return { text, isLocalOnly: reachable.length === 0 };
}
