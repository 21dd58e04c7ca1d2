import { execFileSync } from "node:child_process";
import type { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { connect } from "node:tls";

/** A certificate that is valid for 90 days, and its key. */
export function selfSign(name: string, bits = 2_048): { chain: string; key: string } {
  const args = `req -x509 -newkey rsa:${bits} -nodes -days 90 -keyout - -subj /CN=${name} -addext subjectAltName=DNS:${name}`;
  const [key = "", chain = ""] = execFileSync("openssl", args.split(" "), { encoding: "utf8", stdio: "pipe" }).split(/(?=-----BEGIN)/);
  return { chain, key };
}

/** The certificate that a server presents for a name, whoever has signed it. */
export async function fetchCertificate(host: string, port: number, servername: string): Promise<X509Certificate> {
  const socket = connect({ host, port, servername, rejectUnauthorized: false });
  await once(socket, "secureConnect");
  const certificate = socket.getPeerX509Certificate()!;
  socket.destroy();
  return certificate;
}
