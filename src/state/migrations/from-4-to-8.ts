/** From release 0.1.0. Until level 8 is released, every change to stored rows adds a step here. */
import { followRenamesInBackups } from "./backup-names.ts";
import { recordKnownLengths } from "./from-4-to-8-lengths.ts";
import { chainSteps, type Migration } from "./migration.ts";
import { assignIds } from "./from-4-identity.ts";
import { bindSources } from "./from-4-sources.ts";
import { namePolicyVdcs } from "./from-4-policy-vdcs.ts";
import { moveContentToVolumes } from "./from-4-content.ts";
import { keepTransit } from "./from-4-transit.ts";
import { markHeldTrash } from "./from-4-held-trash.ts";
import { dropSurveys } from "./from-4-surveys.ts";

const PREFIXES = {
  cluster: "10",
  nodes: "11",
  vms: "12",
  tasks: "19",
  zoneRoles: "17",
  rebalanceMoves: "52",
  fencing: "18",
  tokens: "14",
  requests: "15",
  callers: "81",
  activity: "89",
  events: "82",
  history: "20",
  digests: "83",
  bench: "90",
  volumes: "21",
  trash: "22",
  trashClock: "26",
  trashTimers: "29",
  leases: "35",
  edges: "69",
  users: "23",
  endedSessions: "57",
  provider: "24",
  audit: "28",
  alerts: "44",
  backups: "46",
  selfTests: "91",
  snapshots: "60",
  vmBackups: "61",
  backupTrash: "25",
  vmBackupStatus: "64",
  ceph: "65",
  cephDisks: "66",
  diskReplicas: "68",
  scheduleRuns: "97",
  services: "48",
  meteringClock: "54",
  meters: "55",
  usageRecords: "84",
  userData: "33",
  pools: "13",
  vdcs: "27",
  clouds: "51",
  networks: "34",
  peerings: "74",
  firewalls: "36",
  policies: "16",
  portForwards: "37",
  certificates: "76",
  loadBalancers: "72",
  floatingIps: "70",
  natGateways: "71",
  vpns: "73",
  vpnPeers: "78",
  clusterAddresses: "75",
  receivers: "45",
  subscriptions: "47",
  backupStores: "62",
  backupSchedules: "63",
  schedules: "56",
  hostDevices: "31",
};

export const FROM_4_TO_8: Migration = {
  from: 4,
  to: 8,
  prefixes: PREFIXES,
  migrateTables: chainSteps(
    followRenamesInBackups,
    assignIds,
    bindSources,
    moveContentToVolumes,
    recordKnownLengths,
    namePolicyVdcs,
    keepTransit,
    markHeldTrash,
    dropSurveys,
  ),
};
