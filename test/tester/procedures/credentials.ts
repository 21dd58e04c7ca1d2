/** Keys, certificates and second factors that are lost or replaced. */
import { DAY_MS } from "../../../src/base/units.ts";
import { EXIT } from "../../../src/cli/exit.ts";
import { listKeyHolders } from "../../../src/controllers/cluster/secrets.ts";
import type { Node } from "../../../src/model/node/node.ts";
import type { Run } from "../run.ts";
import { HOME, NODES, PATHS } from "../testbed.ts";
import { expectVmsBack, type Procedure, requireRefusal, RETURN_LIMIT_MS } from "./support.ts";

const PASSWORD = "a-long-password";

export const CREDENTIAL_PROCEDURES = {
  /** docs/how-to/stolen-credentials.md: every voter loses its key. Only the current recovery key brings the secrets back. */
  async "lose-keys"(run, hosts, node) {
    const areBack = expectVmsBack(run);
    const oldKey = await createRecoveryKey(run);
    const key = await createRecoveryKey(run);
    const checkSecrets = await expectSecretsBack(run);
    for (const name of NODES) {
      await run.step(`power-off ${name}`);
      hosts.deleteKeys(name);
    }
    await run.step("repair");
    await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS);
    await requireRefusal(run, `cluster recovery-key use --file ${oldKey}`, node);
    await requireRefusal(run, showStoreKey(run), node);
    await run.require(`cluster recovery-key use --file ${key}`, node);
    await checkSecrets();
    await areBack();
  },

  /** The only vote passes from node to node, as when a cluster moves to a new host. The secrets must pass with it. */
  async "pass-vote"(run) {
    const checkSecrets = await expectSecretsBack(run);
    const listVoters = (): string[] => [...run.view.nodes.values()].filter(({ role }) => role === "voter").map(({ name }) => name);
    const change = async (line: string, isDone: (voters: string[]) => boolean = () => true): Promise<void> => {
      await run.require(line, listVoters()[0]);
      if (!(await run.waitUntil(() => isDone(listVoters()), RETURN_LIMIT_MS))) run.fail(`stuck: roost ${line}`);
      await run.step("wait 3000");
    };
    await change("settings set raft.voters 1", (voters) => voters.length === 1);
    for (let round = 0; round < 3; round++) {
      const voter = listVoters()[0]!;
      await change(`node set ${voter} --no-voter`, (voters) => !voters.includes(voter));
      if (listKeyHolders(run.view).length === 0) return run.fail(`data loss: the key of the secrets has left with ${voter}`);
      await change(`node set ${voter} --voter`);
    }
    await change("settings set raft.voters 5", (voters) => voters.length === NODES.length);
    await checkSecrets();
  },

  /** A node is off while its certificate expires. It gets no VMs until it has joined again with a token. */
  async "expire-certificate"(run, hosts, node) {
    const areBack = expectVmsBack(run);
    const getNode = (name: string): Node => run.view.nodes.get(run.view.nodeIdByName.get(name)!)!;
    const endsMs = getNode(node).info!.certificateEndsMs!;
    const others = NODES.filter((name) => name !== node);
    await run.step(`power-off ${node}`);
    await run.waitUntil(() => getNode(node).silence !== undefined, RETURN_LIMIT_MS);
    // The other nodes check their certificates when they start. None may expire meanwhile.
    for (let leftMs = endsMs + DAY_MS - hosts.wallMs; leftMs > 0; leftMs = endsMs + DAY_MS - hosts.wallMs) {
      const firstEndMs = Math.min(...others.map((name) => getNode(name).info!.certificateEndsMs!));
      hosts.skipTime(Math.min(leftMs, Math.max(DAY_MS, firstEndMs - 30 * DAY_MS - hosts.wallMs)));
      for (const name of others) await run.step(`kill-agent ${name}`);
      await run.step("wait 15000");
    }
    await run.step("repair");
    if (!(await run.waitUntil(() => run.areNodesUp, RETURN_LIMIT_MS))) return run.fail(`stuck: ${node} has not returned`);
    if (getNode(node).state === "ready") return run.fail(`accepted: ${node} is ready with an expired certificate`);
    await run.require(`token create --voter > ${HOME}/token`, others[0]);
    const join = ["join", `--token-file=${HOME}/token`];
    const { code, err } = await run.roost(join.join(" "), node);
    if (code !== EXIT.ok) {
      // While the CA is being rotated, the command asks to stop the agent first.
      if (!err.includes("`roost down")) return run.fail(`refused: roost join: ${err}`);
      await run.step(`kill-agent ${node}`);
      hosts.startAgent(node, join);
    }
    const isBack = (): boolean => getNode(node).state === "ready" && getNode(node).info!.certificateEndsMs! > hosts.wallMs;
    if (!(await run.waitUntil(isBack, RETURN_LIMIT_MS))) return run.fail(`stuck: ${node} was not readmitted`);
    await areBack();
  },

  /** docs/how-to/access.md#two-factor: a user needs their password to add a second factor, and an admin can reset it. */
  async "use-two-factor"(run, _hosts, node) {
    const name = `careful${run.view.index}`;
    const context = `--context ${HOME}/${name}.yaml`;
    const hasTotp = (): boolean => [...run.view.users.values()].some((user) => user.name === name && user.totp !== undefined);
    await run.require(`user create ${name} --vdc default=viewer`);
    await run.require(`user password ${name} <<< ${PASSWORD}`);
    await run.require(`context create --user ${name} --out ${HOME}/${name}.yaml`);
    await requireRefusal(run, `user totp enable ${context} <<< wrong-${PASSWORD}`, node);
    if (hasTotp()) return run.fail(`accepted: ${name} has a second factor after a wrong password`);
    await run.require(`user totp enable ${context} <<< ${PASSWORD}`, node);
    if (!hasTotp()) return run.fail(`no effect: ${name} has no second factor`);
    await run.require(`user totp disable ${name}`, node);
    if (hasTotp()) run.fail(`no effect: ${name} still has a second factor`);
  },
} satisfies Record<string, Procedure>;

/** Returns the path of its file. */
export async function createRecoveryKey(run: Run): Promise<string> {
  const path = `${HOME}/recovery-key-${run.view.index}`;
  const before = run.view.cluster?.keyring?.publicKey;
  await run.require(`cluster recovery-key create --yes > ${path}`);
  const isRotated = await run.waitUntil(() => run.view.cluster?.keyring?.publicKey !== before, RETURN_LIMIT_MS);
  if (!isRotated) run.fail("no effect: the previous recovery key still leads to the key of the secrets");
  return path;
}

function findEncryptedStore({ view }: Run): string | undefined {
  return [...view.backupStores.values()].find(({ secrets }) => secrets.key !== undefined)?.name;
}

function showStoreKey(run: Run): string {
  return `backup store show-key ${findEncryptedStore(run)}`;
}

/** Returns a function that checks that every node can decrypt what a secret holds now: the key of a backup store. */
export async function expectSecretsBack(run: Run): Promise<() => Promise<void>> {
  if (findEncryptedStore(run) === undefined) await run.roost(`backup store create sealed --path ${PATHS.spare}/c --encrypt`);
  const command = showStoreKey(run);
  const before = await run.roost(command);
  return async () => {
    await run.step("wait 3000");
    for (const node of before.code === EXIT.ok ? NODES : []) {
      const { out, err } = await run.roost(command, node);
      if (out !== before.out) run.fail(`data loss: ${node} cannot decrypt the secrets: ${err}`);
    }
  };
}
