/** A case for every form of the web UI, by the name of the form's function. The cases of a group run in order, on a cluster of their own. */
import type { Page } from "playwright-core";
import type { Problem } from "../../src/model/health/alert.ts";
import { findingSubject } from "../../src/model/health/finding.ts";
import type { Command } from "../../src/state/commands.ts";
import type { AutoCluster } from "../support/cluster/live-cluster.ts";
import type { Case } from "../support/web/form-case.ts";
import { createMust, type Shell } from "../support/web/shell.ts";
import { listSnapshotCases } from "./snapshot-form-cases.ts";
import { listDiskTypeCases } from "./disk-type-form-cases.ts";
import { VOLUME_CASES } from "./volume-form-cases.ts";
import { listStorageCases } from "./storage-form-cases.ts";
import { BACKUP_CASES } from "./backup-form-cases.ts";
import { listRestoreCases } from "./restore-form-cases.ts";
import { listRetentionCases } from "./retention-form-cases.ts";
import { checkFirewallViews } from "./firewall-views.ts";
import { createFailoverCase } from "./failover-form-case.ts";
import { listFloatingIpCases } from "./floating-ip-form-cases.ts";
import { listHostDeviceCases } from "./host-device-form-cases.ts";
import { overloadNode } from "../support/cluster/rebalancing.ts";
import { POLICY_CASES } from "./policy-form-cases.ts";
import { SCHEDULE_CASES } from "./schedule-form-cases.ts";
import { listRebootCases } from "./reboot-form-cases.ts";
import { listSelfTestCases } from "./self-test-form-cases.ts";
import { SERVICE_CASES } from "./service-form-cases.ts";
import { SETTING_CASES } from "./setting-form-cases.ts";
import { listCloudCases } from "./cloud-form-cases.ts";

const KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ada";
/** What a command reads from its standard input. */
export const SECRET = "https://localhost/a-long-secret";

const HARDWARE = "/vms/shop1?tab=hardware";
const ADD = "Add hardware";
export const UNMANAGED_VM = { id: "11111111-2222-4333-8444-00000000000f", name: "legacy", cpus: 1, memoryMib: 512 };

export type FormGroup = "vms" | "storage" | "cluster";

export interface FormCases {
  /** Adds what the group needs to the sample cluster. */
  prepare?: () => Promise<void>;
  cases: Record<string, Case>;
}

export function listFormCases(cluster: AutoCluster, shell: Shell, page: Page): Record<FormGroup, FormCases> {
  const { store, server } = cluster;
  const { state } = store;
  const vmNamed = (name: string) => state.vms.get(state.vmIdByName.get(name)!)!;
  const nodeNamed = (name: string) => state.nodes.get(state.nodeIdByName.get(name)!)!;
  const lead = (command: Command) => store.propose(command, { actor: "test", term: store.term });
  const alert = (problem: Pick<Problem, "code" | "subject"> & Partial<Problem>) =>
    lead({
      type: "alert.change",
      begin: [{ id: server.newId(), problem: { severity: "error", where: "cluster", what: "is broken", do: "mend it", ...problem } }],
      end: [],
    });
  const must = createMust(shell, cluster);
  async function tellOf(name: string, more: object): Promise<void> {
    const { id, info } = nodeNamed(name);
    store.origin = id;
    const told = store.propose({ type: "node.info", nodeId: id, info: { ...info!, ...more } }, { actor: `node:${id}` });
    store.origin = cluster.nodeIds[0]!;
    await told;
  }

  const createGuest = (): Promise<void> => must("roost vm create guest --image alpine-3.23 --memory 128MiB --node n1");

  const vmCases: Record<string, Case> = {
    ...listRebootCases(state, lead),
    // Before the cases that leave a VM migrating, which makes the load of its nodes unknown.
    applyRebalance: {
      before: () => overloadNode(cluster),
      at: "/rebalancing",
      press: ["Apply recommendations"],
      would: /with 1 live migration/,
      shows: "The cluster is rebalancing",
      after: () => lead({ type: "rebalance.skip", why: "tested" }).then(() => must("roost vm delete busy1 busy2 --yes")),
    },
    changeVm: {
      at: "/vms/shop1",
      press: ["Edit details"],
      wrong: ["priority", "high"],
      fill: { priority: "5", labels: "app=shop", description: "it's $(mine)" },
      would: /Label app: none → shop/,
      shows: "it's $(mine)",
    },
    changeMemory: {
      at: HARDWARE,
      press: ["Edit Memory"],
      wrong: ["memory", "lots"],
      fill: { memory: "192MiB" },
      would: /Memory: 128MiB → 192MiB, after a restart/,
      shows: /Memory\s*192 MiB\s*Restart pending \(currently 128 MiB\)/,
    },
    changeCpus: {
      at: HARDWARE,
      press: ["Edit CPUs"],
      wrong: ["sockets", "3"],
      fill: { cpus: "2" },
      would: /CPUs: 1 → 2/,
      shows: "2 vCPUs",
    },
    ...listHostDeviceCases(() =>
      tellOf("n1", { deviceGroups: [{ members: [{ address: "0000:01:00.0", id: "pci:10de:2204" }], problem: "" }] }),
    ),
    changeFirmware: {
      async before() {
        for (const node of ["n1", "n2", "n3"]) await tellOf(node, { firmwares: ["uefi"], tpm: true });
      },
      at: HARDWARE,
      press: ["Edit Firmware"],
      fill: { firmware: "uefi", tpm: "true" },
      would: /uefi/,
      shows: "UEFI, TPM",
    },
    changeDisk: {
      at: HARDWARE,
      press: ["Edit Disk vda"],
      wrong: ["iops", "lots"],
      fill: { iops: "500" },
      would: /→ 500/,
      shows: "500 IOPS",
    },
    resizeDisk: { at: HARDWARE, press: ["Resize Disk vda"], wrong: ["size", "1"], fill: { size: "10" }, would: /→ 10GiB/, shows: "10 GiB" },
    addDisk: {
      at: HARDWARE,
      press: [ADD, "Add disk"],
      wrong: ["size", "big"],
      fill: { size: "1" },
      would: /Disk vdb: added/,
      shows: "Disk vdb",
    },
    changeBootOrder: {
      at: HARDWARE,
      press: ["Edit Boot order"],
      fill: { boot1: "vdb", boot2: "cdrom" },
      would: /vdb/,
      shows: "vdb, cdrom",
    },
    "insertCd first": { at: HARDWARE, press: [ADD, "Add CD drive"], fill: { image: "alpine-3.23" }, would: /added/, shows: "alpine-3.23" },
    "insertCd second": { at: HARDWARE, press: [ADD, "Add CD drive"], fill: { image: "debian-13" }, would: /added/, shows: "debian-13" },
    ejectCd: { at: HARDWARE, press: ["Eject*"], row: "debian-13", would: /removed/ },
    addNic: { at: HARDWARE, press: [ADD, "Add NIC"], wrong: ["ip", "1.2.3.4"], fill: { model: "e1000" }, would: /added/, shows: "E1000" },
    changeNic: {
      at: "/vms/shop1?tab=network",
      press: ["Edit NIC 1"],
      // The network belongs to another vdc.
      wrong: ["allowed", "192.0.2.0/24"],
      fill: { ip: "10.200.0.77" },
      would: /0\.77/,
      shows: "10.200.0.77",
    },
    removeNic: { at: HARDWARE, press: ["Remove*"], row: "10.200.0.77", would: /removed/ },
    "actionForm RestartVm": { at: "/vms/shop1", press: ["Restart"], would: /shop1/ },
    // The restart applied the pending changes, so the VM is scheduled again.
    "actionForm RestartVm force": { before: () => cluster.settle(), at: "/vms/shop1", press: ["More", "Force restart"], would: /shop1/ },
    abortMigration: {
      before: async () => {
        await cluster.create({ mover: 128 });
        await shell("roost vm migrate mover");
      },
      at: "/vms/mover",
      press: ["More", "Cancel migration"],
      would: /mover/,
    },
    migrateVm: {
      before: () => cluster.create({ mover2: 128 }),
      at: "/vms/mover2",
      press: ["More", "Migrate"],
      would: /mover2 would be live-migrated to n\d/,
    },
    "actionForm StopVm force": { at: "/vms/shop1", press: ["More", "Force stop"], would: /shop1 would stop/ },
    captureImage: {
      at: "/vms/shop1",
      press: ["More", "Create image"],
      wrong: ["name", "No Name"],
      fill: { name: "golden" },
      would: /golden/,
      shows: "golden",
    },
    ...listSnapshotCases(must),
    replaceDisk: {
      before: () => alert({ code: "lost-volume", item: "vda", ...findingSubject("vm", "shop1") }),
      at: "/alerts",
      press: ["Replace the disk of shop1"],
      fill: { confirmation: "shop1" },
      would: /mark disk vda .* as lost/,
    },
    startVm: {
      async before() {
        state.write({ table: "vms", key: vmNamed("shop1").id, row: { ...vmNamed("shop1"), state: "failed", homeNodeId: null } });
        await alert({ code: "vm-failed", ...findingSubject("vm", "shop1") });
      },
      at: "/alerts",
      press: ["Start shop1"],
      would: /shop1 would start on n\d/,
    },
    setGuestPassword: {
      async before() {
        await createGuest();
        await tellOf("n1", { driver: "libvirt" });
      },
      at: "/vms/guest",
      press: ["More", "Set guest password"],
      fill: { user: "root", password: SECRET },
      would: null,
    },
    execGuest: { at: "/vms/guest", press: ["More", "Run command"], fill: { command: "uptime", timeLimit: "5m" }, would: null },
    changeGuestKey: { at: "/vms/guest", press: ["More", "Update SSH keys"], fill: { user: "root", key: KEY }, would: null },
    "actionForm EnrollCertificates": {
      async before() {
        await tellOf("n1", { firmwares: ["uefi", "uefi-secure"] });
        await must("roost vm create signed --image alpine-3.23 --memory 128MiB --secure-boot --node n1", "roost vm stop signed --force");
      },
      at: "/vms/signed",
      press: ["More", "Enroll certificates"],
      would: /signed/,
      async after() {
        await cluster.settle();
        const undo = [...state.snapshots.values()].find(({ source }) => source.name === "signed")!;
        await must(`roost snapshot delete ${undo.id} --yes`, "roost vm delete signed --now --yes");
      },
    },
    "actionForm UnpauseVm": {
      async before() {
        await must("roost vm pause guest");
        await alert({ code: "disk-trouble", ...findingSubject("vm", "guest") });
      },
      at: "/alerts",
      press: ["Resume guest"],
      would: /guest/,
    },
    undeleteVm: {
      at: "/trash",
      press: ["Restore old"],
      wrong: ["name", "No Name"],
      fill: { name: "again" },
      would: /again/,
      shows: "again",
    },
    deleteVm: { at: "/vms/again", press: ["More", "Delete"], would: /again would be deleted/ },
    purgeVms: { at: "/trash", press: ["Delete again"], would: /again/, shows: "The trash is empty." },
    emptyTrash: {
      before: () => must("roost vm create scrap --memory 128MiB --disk 1GiB", "roost vm delete scrap --yes"),
      at: "/trash",
      press: ["Empty trash"],
      would: /delet/,
      shows: "The trash is empty.",
    },
    adoptVm: {
      before: () => tellOf("n1", { foreign: [{ ...UNMANAGED_VM, isRunning: false }] }),
      at: "/nodes/n1",
      press: ["Adopt VM"],
      would: /1 CPU, 512 MiB/,
      shows: "legacy",
    },
  };

  const storageCases: Record<string, Case> = {
    ...listCloudCases(state, server.subsystems, must),
    ...listStorageCases(cluster),
    takeOverPool: {
      before() {
        const poolId = state.poolIdByName.get("fast");
        const missing = { poolId, available: false, problem: "its marker is missing", totalBytes: 0, freeBytes: 0 };
        return tellOf("n2", { pools: [...nodeNamed("n2").info!.pools, missing] });
      },
      at: "/pools",
      press: ["Take over"],
      row: "n2",
      would: /take over pool .* on node n2/,
    },
    "deleteResource pool": { at: "/pools", press: ["Delete pool fast"], would: /delete pool fast/, shows: "1 pool" },
    importVolume: {
      at: "/volumes",
      press: ["Import volume"],
      wrong: ["path", "relative"],
      fill: { name: "data.raw", path: "/srv/data.raw" },
      would: /data.raw/,
      isLeft: true,
    },
    cancelTask: { at: "/tasks/LAST", press: ["Cancel task"], would: /cancel/ },
    attachVolume: {
      async before() {
        await must("roost volume import default/data.raw /srv/data.raw");
        const volume = [...state.volumes.values()].find(({ file }) => file === "data.raw")!;
        state.write({ table: "volumes", key: volume.id, row: { ...volume, format: "raw", sizeBytes: 2 ** 30 } });
      },
      at: "/vms/guest?tab=hardware",
      press: [ADD, "Attach existing volume"],
      would: /Disk vdb: added/,
    },
    removeDisk: { at: "/vms/guest?tab=hardware", press: ["Detach Disk vdb"], would: /Disk vdb: removed/ },
    ...listDiskTypeCases(must),
    ...VOLUME_CASES,
    "actionForm DeleteImage": { at: "/images", press: ["Delete image debian-13"], would: /debian-13/ },

    ...BACKUP_CASES,
    ...listRetentionCases(state, must),
    ...SCHEDULE_CASES,
    ...SERVICE_CASES,
    ...listRestoreCases(cluster, must),
  };

  const clusterCases: Record<string, Case> = {
    "createResource network": {
      at: "/networks",
      press: ["Create network"],
      wrong: ["subnet", "192.168.20.0"],
      fill: {
        "ask-type": "LAN with an address range for VMs",
        name: "dmz",
        subnet: "192.168.20.0/24",
        first: "192.168.20.10",
        size: "50",
        hostBridge: "br0",
        vlan: "20",
      },
      would: /dmz.*without a gateway/i,
      shows: "br0, VLAN 20",
    },
    "editResource network": {
      at: "/networks",
      press: ["Edit network dmz"],
      fill: { size: "60", dns: "192.168.20.2" },
      would: /dmz/,
      shows: "0 of 60",
    },
    renameResource: {
      at: "/resources/network/dmz",
      press: ["Rename"],
      wrong: ["newName", "A B"],
      fill: { newName: "lab" },
      would: /dmz to lab/,
      shows: "Network lab",
    },
    "deleteResource network": { at: "/networks", press: ["Delete network lab"], would: /lab/ },
    "createResource port-forward": {
      at: "/port-forwards",
      press: ["Create port forward"],
      wrong: ["vmPort", "70000"],
      fill: { name: "dns", port: "5353", protocol: "udp", vm: "guest", vmPort: "53" },
      would: /5353/,
      shows: "5353/udp",
    },
    "createResource firewall": {
      at: "/firewalls",
      press: ["Create firewall"],
      wrong: ["allow", "tcp/http"],
      fill: { name: "web", vms: "guest", labels: "app=web", allow: "tcp/80, icmp", denyOutbound: "vrrp" },
      would: /guest would .* only icmp, tcp\/80.*guest would no longer be reachable through port forward dns/,
    },
    addFirewallRule: {
      at: "/vms/guest?tab=network",
      press: ["Add rule to web"],
      wrong: ["ports", "70000"],
      fill: { protocol: "udp", ports: "53, 60:70", source: "10.0.0.0/8" },
      would: /udp\/53@10.0.0.0\/8, udp\/60-70@/,
      shows: "Allows udp/53 from 10.0.0.0/8",
    },
    removeFirewallRule: {
      at: "/vms/guest?tab=network",
      press: ["Remove rule udp/53@10.0.0.0/8"],
      would: /no longer be reachable/,
      shows: "is blocked at firewall web",
      after: () => checkFirewallViews(page),
    },
    unblockPath: { at: "/vms/guest?tab=network", press: ["Allow udp/53"], would: /udp\/53/, shows: "Rule udp/53 of firewall web allows" },
    attachFirewall: { at: "/vms/shop1?tab=network", press: ["Attach firewall"], would: /shop1 would/, shows: "shared with 1 other VM" },
    detachFirewall: { at: "/vms/shop1?tab=network", press: ["Detach firewall web"], would: /shop1 would/, shows: "No firewall applies" },
    "deleteResource port-forward": { at: "/resources/port-forwards", press: ["Delete port forward dns"], would: /dns/ },
    "deleteResource firewall": { at: "/firewalls", press: ["Delete firewall web"], would: /guest would accept all inbound connections/ },
    ...listFloatingIpCases(must),

    ...POLICY_CASES,
    ...listSelfTestCases(state, lead),
    pauseHa: {
      at: "/proof",
      press: ["Pause HA"],
      fill: { minutes: "30" },
      would: /pause HA for 30m/,
      shows: "HA-protected; HA is paused until",
    },
    resumeHa: { at: "/proof", press: ["Resume HA"], would: /end the pause of HA/ },

    "editResource vdc": {
      at: "/vdcs",
      press: ["Edit vdc shop"],
      wrong: ["maxVms", "few"],
      fill: { maxVms: "2", maxMemoryMib: "" },
      would: /shop/,
      shows: "1 of 2",
    },
    "deleteResource vdc": { at: "/vdcs", press: ["Delete vdc web"], would: /web/ },
    "createResource subscription": {
      at: "/resources/subscriptions",
      press: ["Create subscription"],
      fill: { name: "feed" },
      would: /feed/,
    },
    changeRoles: {
      before: () => must("roost user create ann --role admin", "roost user create bob --role viewer --vdc shop=admin"),
      at: "/users",
      press: ["Actions for bob", "Edit roles"],
      row: "bob",
      fill: { role: "operator", "vdc-shop": "none", vms: "shop1" },
      would: /bob/,
      shows: /bob\s*operator, user of VM shop1\s*–/,
    },
    setPassword: { at: "/users", press: ["Actions for bob", "Set password"], row: "bob", fill: { password: SECRET }, would: null },
    resetTwoFactor: {
      before() {
        const { id: userId, revision: ifRevision } = state.users.get(state.userIdByName.get("bob")!)!;
        return lead({
          type: "user.enable-totp",
          userId,
          ifRevision,
          totp: { secret: "", lastStep: 0, recoveryHashes: [] },
          keepSession: null,
        });
      },
      at: "/users",
      press: ["Actions for bob", "Reset two-factor authentication"],
      row: "bob",
      would: /disable two-factor authentication/,
    },
    createToken: {
      at: "/users",
      press: ["Actions for bob", "Create API token"],
      row: "bob",
      wrong: ["name", "No Name"],
      fill: { name: "ci" },
      would: /ci/,
      shows: /roost_/,
    },
    revokeAccess: { at: "/users", press: ["Actions for bob", "Revoke credentials"], row: "bob", would: /ci/ },
    deleteUser: { at: "/users", press: ["Actions for bob", "Delete user"], row: "bob", would: /bob/, shows: "1 user" },

    "createResource webhook": {
      at: "/alerts",
      press: ["Create receiver"],
      wrong: ["url", "no address"],
      fill: { "ask-type": "Webhook", name: "chat", url: SECRET },
      would: /chat/,
    },
    "createResource email": {
      at: "/alerts",
      press: ["Create receiver"],
      wrong: ["to", "nobody"],
      fill: { name: "ops", to: "a@example.org", from: "b@example.org", server: "smtp://localhost" },
      would: /ops/,
    },
    silenceAlert: {
      before: () => alert({ code: "pool-room", ...findingSubject("pool", "noisy") }),
      at: "/alerts",
      press: ["Silence"],
      would: /silence alert/,
      shows: "silenced until",
    },
    disableReceiver: { at: "/alerts", press: ["Disable"], row: "chat", would: /chat/, shows: "disabled until" },
    "deleteResource receiver": { at: "/alerts", press: ["Delete receiver chat"], would: /chat/ },
    ...SETTING_CASES,

    addNode: { at: "/nodes", press: ["Add node"], would: null, shows: /roost1\./ },
    changeNode: {
      at: "/nodes/n2",
      press: ["Edit node"],
      wrong: ["labels", "!?=1"],
      fill: { labels: "rack=r1" },
      would: /n2/,
      shows: "rack=r1",
    },
    "actionForm DisableNode": { at: "/nodes/n3", press: ["Disable node"], would: /n3/, shows: "Enable node" },
    "actionForm EnableNode": {
      async before() {
        await must("roost node disable n1 n2");
        await cluster.create({ large: 7_000 });
      },
      at: "/vms/large?tab=where",
      press: ["Enable n1"],
      would: /large would start on n1/,
      shows: "running on n1",
    },
    "actionForm StopVm": {
      before: () =>
        must(
          "roost node set n1 --label here=yes",
          `roost vm create --file - <<END\n{name: picky, cpus: 1, memory: 7000MiB, requirements: 'name = "n1"'}\nEND`,
        ),
      at: "/vms/picky?tab=where",
      press: ["Stop large"],
      would: /large would stop/,
    },
    drainNode: { at: "/nodes/n2", press: ["Drain n2"], would: /migrate/, shows: "Return n2 to service" },
    "actionForm UndrainNode": {
      before: () => must(`roost vm create --file - <<END\n{name: second, cpus: 1, memory: 1GiB, requirements: 'name = "n2"'}\nEND`),
      at: "/vms/second?tab=where",
      press: ["Return n2 to service"],
      would: /end the drain of node n2/,
    },
    remedyForm: {
      before: () =>
        must(
          "roost node enable n2",
          `roost vm create --file - <<END\n{name: third, cpus: 1, memory: 7680MiB, requirements: 'name = "n2"'}\nEND`,
        ),
      at: "/vms/third?tab=where",
      press: ["Edit third"],
      would: /Memory: 7680MiB → .*third would start on n2/,
    },
    fenceNode: {
      async before() {
        await must("roost node enable n3", "roost vm create last --disk 1GiB --memory 128MiB --node n3");
        await lead({ type: "node.suspect", nodeId: nodeNamed("n3").id, silentMs: 2_000 });
        await alert({ code: "node", where: "n3", ...findingSubject("node", "n3") });
      },
      at: "/",
      press: ["Fence n3"],
      fill: { confirmation: "n3" },
      would: /last.* would start on n\d/,
    },
    removeNode: {
      at: "/nodes/n3",
      press: ["More", "Remove node"],
      fill: { vms: "lost", confirmation: "n3" },
      would: /remove node n3/,
    },
    "actionForm RenameNode": {
      // Its requirements name the node.
      before: () => must("roost vm delete picky --now --yes"),
      at: "/nodes/n1",
      press: ["More", "Rename node"],
      fill: { newName: "second" },
      would: /n1 to second/,
      shows: "second",
    },
    moveDisks: {
      before: () => must("roost vm create boxed --disk 1GiB --memory 128MiB --stopped", "roost pool create far --path /srv/far --shared"),
      at: "/vms/boxed",
      press: ["More", "Move disks"],
      would: /to pool far/,
    },
    moveVmToVdc: {
      before: () =>
        must(
          "roost vdc create lab --pools '*'",
          "roost network create lab --vdc lab",
          "roost vm create handed --disk 1GiB --pool far --memory 128MiB --stopped",
        ),
      at: "/vms/handed",
      press: ["More", "Move to another vdc"],
      fill: { vdc: "lab" },
      would: /to vdc lab/,
    },
    failOverVm: createFailoverCase(state, must),
  };

  const prepareStorage = async (): Promise<void> => {
    await createGuest();
    await must("roost vm stop shop1 --force --yes", "roost snapshot create shop1 clean");
  };
  return {
    vms: { cases: vmCases },
    storage: { prepare: prepareStorage, cases: storageCases },
    cluster: { prepare: createGuest, cases: clusterCases },
  };
}
