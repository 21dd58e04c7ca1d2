/** This node's own certificate and key, for all parts that connect or listen with it, and the CAs whose certificates it accepts. */
import { X509Certificate } from "node:crypto";
import { splitPem, isSignedBy, certificateNodeId } from "../../base/rpc/peer-certificate.ts";
import type { TlsIdentity } from "../../base/rpc/rpc.ts";
import { type Cluster, trustedCas } from "../../model/cluster/cluster.ts";
import { updateIdentity, type Identity } from "../joining/identity.ts";

export class NodeCertificate {
  readonly #dataDir: string;
  readonly #listeners: ((tls: TlsIdentity) => void)[] = [];
  #tls: TlsIdentity;
  /** Of the CA of before, while that is trusted; null: there is none. */
  #previous: Pick<TlsIdentity, "cert" | "key"> | null;
  /** Resolves when the change under way is stored. */
  #pendingWrite: Promise<void> = Promise.resolve();

  constructor(dataDir: string, { tls, formerTls = null }: Identity) {
    this.#dataDir = dataDir;
    this.#tls = tls;
    this.#previous = formerTls;
  }

  /** The present one. Ask again for each new connection. */
  get tls(): TlsIdentity {
    return this.#tls;
  }

  /** What the API shows. While the CA is being replaced, users know only the one of before. */
  get served(): TlsIdentity {
    return { ...this.#tls, ...this.#previous };
  }

  /** For parts that listen with it. Connections that stand go on with the certificate that they were made with. */
  onChange(listener: (tls: TlsIdentity) => void): void {
    this.#listeners.push(listener);
  }

  /**
   * Stores a new one, and which CAs are trusted, then hands it to all parts that use it.
   * @param renewed null: only the CAs may have changed
   */
  replace(renewed: TlsIdentity | null, cluster: Cluster): Promise<void> {
    const change = this.#pendingWrite.then(async () => {
      const { formerCa } = cluster;
      const { cert, key } = this.served;
      const isOfFormerCa = formerCa !== undefined && certificateNodeId(new X509Certificate(cert), formerCa) !== null;
      const own = renewed ?? this.#tls;
      const tls = { ...own, ca: withIssuer(trustedCas(cluster), own) };
      if (renewed === null && tls.ca === this.#tls.ca) return;
      const formerTls = isOfFormerCa ? { cert, key } : null;
      await updateIdentity(this.#dataDir, { tls, formerTls });
      this.#tls = tls;
      this.#previous = formerTls;
      for (const listener of this.#listeners) listener(tls);
    });
    this.#pendingWrite = change.catch(() => {});
    return change;
  }
}

/**
 * The CAs with the one that signed this certificate. After the node was away, its own state may not know that one yet: without it the node could not
 * connect to anybody who tells it.
 */
function withIssuer(cas: string, { ca, cert }: TlsIdentity): string {
  const certificate = new X509Certificate(cert);
  const issuer = splitPem(ca).find((one) => isSignedBy(certificate, one));
  return issuer === undefined || cas.includes(issuer) ? cas : `${cas}${issuer}\n`;
}
