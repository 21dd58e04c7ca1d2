/** Where the rows of the state have their secrets. Resource kinds declare their own (`mapSecrets`). */
import {
  CA_KEY,
  fencingSecretPath,
  NEXT_CA_KEY,
  passwordSecretPath,
  PROVIDER_SECRET,
  type Secret,
  totpSecretPath,
  TUNNEL_SEED,
} from "./keyring.ts";
import type { Cluster } from "./cluster.ts";
import type { Provider } from "../access/identity-provider.ts";
import type { User } from "../access/user.ts";
import type { Fencing } from "../ha/fencing.ts";

/** Maps every secret in the cluster row. This is the only list of them. */
export function mapClusterSecrets(cluster: Cluster, replace: (secret: Secret) => string): Cluster {
  const { caKey, nextCa, tunnelSeed } = cluster;
  const next = nextCa === undefined ? {} : { nextCa: { ...nextCa, key: replace({ place: NEXT_CA_KEY, text: nextCa.key }) } };
  const seed = tunnelSeed === undefined ? {} : { tunnelSeed: replace({ place: TUNNEL_SEED, text: tunnelSeed }) };
  return { ...cluster, caKey: replace({ place: CA_KEY, text: caKey }), ...next, ...seed };
}

export function mapProviderSecrets<P extends Provider>(provider: P, replace: (secret: Secret) => string): P {
  const { secret } = provider;
  return secret === undefined ? provider : { ...provider, secret: replace({ place: PROVIDER_SECRET, text: secret }) };
}

export function mapUserSecrets(user: User, replace: (secret: Secret) => string): User {
  const { id, passwordHash, totp } = user;
  return {
    ...user,
    ...(passwordHash === undefined ? {} : { passwordHash: replace({ place: passwordSecretPath(id), text: passwordHash }) }),
    ...(totp === undefined ? {} : { totp: { ...totp, secret: replace({ place: totpSecretPath(id), text: totp.secret }) } }),
  };
}

/** Maps every secret in a node's fence devices. */
export function mapFencingSecrets(fencing: Fencing, replace: (secret: Secret) => string): Fencing {
  const devices = fencing.devices.map((device) => {
    const secrets = Object.entries(device.secrets).map(([option, text]) => {
      return [option, replace({ place: fencingSecretPath(fencing.nodeId, device.name, option), text })] as const;
    });
    return { ...device, secrets: Object.fromEntries(secrets) };
  });
  return { ...fencing, devices };
}
