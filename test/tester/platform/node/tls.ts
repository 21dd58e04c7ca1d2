import * as real from "node:tls";

export const checkServerIdentity = real.checkServerIdentity;

/** The simulated connections only present the certificate. */
export const createSecureContext = ({ cert }: real.SecureContextOptions): object => ({ cert });
