/** Format 2 encrypted secrets with HPKE. This encrypts them again with sealed boxes, under the same keys. */
import type { KeyPair } from "../../base/crypto/sealed-box.ts";
import { getRows, mapRows, mapValues, type MigrationKeys, type StoredTables } from "./migration.ts";

interface KeyCopy {
  publicKey: string;
  sealed: string;
}

interface Cluster {
  id: string;
  keyring?: { publicKey: string; copies: Record<string, KeyCopy>; recovery?: KeyCopy };
}

/** The fields of any table that hold a secret or name its place. */
interface Row {
  id: string;
  name: string;
  nodeId: string;
  caKey?: string;
  nextCa?: { key: string };
  tunnelSeed?: string;
  devices: { name: string; secrets: Record<string, string> }[];
  passwordHash?: string;
  totp?: { secret: string };
  secret?: string;
  secrets?: Record<string, string>;
  keys: Record<string, { generation: number; secret: string }>;
  pem?: string;
  account?: { key: string };
  privateKey?: string;
}

type Reseal = (place: string, text: string) => string;

/** For each table, the fields that replace those of the row. */
const SECRET_FIELDS: Record<string, (row: Row, reseal: Reseal) => object> = {
  cluster: ({ caKey, nextCa, tunnelSeed }, reseal) => ({
    ...(caKey && { caKey: reseal("ca-key", caKey) }),
    ...(nextCa && { nextCa: { ...nextCa, key: reseal("next-ca-key", nextCa.key) } }),
    ...(tunnelSeed && { tunnelSeed: reseal("tunnel-seed", tunnelSeed) }),
  }),
  fencing: ({ nodeId, devices }, reseal) => ({
    devices: devices.map((device) => ({ ...device, secrets: resealAll(`fencing/${nodeId}/${device.name}`, device.secrets, reseal) })),
  }),
  users: ({ id, passwordHash, totp }, reseal) => ({
    ...(passwordHash && { passwordHash: reseal(`user/${id}/password`, passwordHash) }),
    ...(totp && { totp: { ...totp, secret: reseal(`user/${id}/totp`, totp.secret) } }),
  }),
  provider: ({ secret }, reseal) => ({ ...(secret && { secret: reseal("provider/secret", secret) }) }),
  ceph: ({ keys }, reseal) => ({
    keys: mapValues(keys, (key, name) => ({ ...key, secret: reseal(`ceph/${name}/${key.generation}`, key.secret) })),
  }),
  pools: ({ id, secrets }, reseal) => ({ ...(secrets && { secrets: resealAll(`pool/${id}`, secrets, reseal) }) }),
  backupStores: ({ id, secrets }, reseal) => ({ ...(secrets && { secrets: resealAll(`backup-store/${id}`, secrets, reseal) }) }),
  clouds: ({ id, secret }, reseal) => ({ ...(secret && { secret: reseal(`cloud/${id}/secret`, secret) }) }),
  receivers: ({ name, secret }, reseal) => ({ ...(secret && { secret: reseal(`receiver/${name}`, secret) }) }),
  certificates: ({ id, pem, account }, reseal) => ({
    ...(pem && { pem: reseal(`certificate/${id}`, pem) }),
    ...(account && { account: { ...account, key: reseal(`certificate/${id}/account`, account.key) } }),
  }),
  vpns: ({ id, privateKey }, reseal) => ({ ...(privateKey && { privateKey: reseal(`vpn/${id}`, privateKey) }) }),
};

const SEALED_PATTERN = /^(sealed:[\w-]{8}:)([\w-]+)$/;

/** In base64url: the sender's key, the cluster key as 43 characters, and the tag. A sealed box is longer. */
const HPKE_KEY_COPY_LENGTH = Math.ceil(((32 + 43 + 16) * 4) / 3);

export function usesHpke(tables: StoredTables): boolean {
  return listKeyCopies(getRows<Cluster>(tables, "cluster").get("self")).some(({ sealed }) => sealed.length === HPKE_KEY_COPY_LENGTH);
}

/** What cannot be opened stays as it is, and the vault opens it once a key is at hand. */
export function resealSecrets(tables: StoredTables, keys: MigrationKeys): StoredTables {
  const cluster = getRows<Cluster>(tables, "cluster").get("self");
  const clusterKey = cluster === undefined ? null : openClusterKey(cluster, keys);
  if (cluster?.keyring === undefined || clusterKey === null) return tables;

  const rewrap = ({ publicKey }: KeyCopy): KeyCopy => ({
    publicKey,
    sealed: keys.seal(publicKey, clusterKey.privateKey, toKeyContext(cluster)),
  });
  const { copies, recovery } = cluster.keyring;
  const keyring = { ...cluster.keyring, copies: mapValues(copies, rewrap), ...(recovery && { recovery: rewrap(recovery) }) };
  let migrated = mapRows<object>(tables, "cluster", (row) => ({ ...row, keyring }));

  const reseal: Reseal = (place, text) => {
    const [, prefix, ciphertext] = SEALED_PATTERN.exec(text) ?? [];
    const context = { use: "roost secret", place };
    const plaintext = ciphertext === undefined ? null : keys.open(clusterKey, ciphertext, context);
    return plaintext === null ? text : `${prefix}${keys.seal(clusterKey.publicKey, plaintext, context)}`;
  };
  for (const [table, resealFields] of Object.entries(SECRET_FIELDS))
    migrated = mapRows<Row>(migrated, table, (row) => ({ ...row, ...resealFields(row, reseal) }));
  return migrated;
}

function openClusterKey(cluster: Cluster, keys: MigrationKeys): KeyPair | null {
  for (const { publicKey, sealed } of listKeyCopies(cluster)) {
    const holder = keys.holders.find((one) => one.publicKey === publicKey);
    const privateKey = holder === undefined ? null : keys.open(holder, sealed, toKeyContext(cluster));
    if (privateKey !== null) return { publicKey: cluster.keyring!.publicKey, privateKey };
  }
  return null;
}

function listKeyCopies(cluster: Cluster | undefined): KeyCopy[] {
  const { copies = {}, recovery } = cluster?.keyring ?? {};
  return [...Object.values(copies), ...(recovery === undefined ? [] : [recovery])];
}

function toKeyContext({ id }: Cluster): { use: string; place: string } {
  return { use: "roost cluster key", place: id };
}

function resealAll(prefix: string, secrets: Record<string, string>, reseal: Reseal): Record<string, string> {
  return mapValues(secrets, (text, name) => reseal(`${prefix}/${name}`, text));
}
