/** The cluster that every run begins with. */
import { TENANTS } from "./invariants.ts";
import { HOME, PATHS } from "./testbed.ts";

/** Heartbeats are most of an idle cluster's work, and have their own simulators. So they are slow here, and long waits are short. */
export const SETTINGS = {
  "ha.claimMs": "15s",
  "ha.suspectMs": "6s",
  "ha.heartbeatMs": "2s",
  "ha.replicaAfterMs": "30s",
  "usage.everyMs": "1m",
  "volume.importTimeoutMs": "2m",
  "backup.timeoutMs": "2m",
  "vm.migrateTimeoutMs": "2m",
  "vm.configureTimeoutMs": "2m",
};

export const SETUP = [
  "user create admin --role admin",
  ...TENANTS.flatMap((name) => [
    `vdc create ${name} --max-vms 3 --pools fast,shared`,
    `user create ${name} --vdc ${name}=operator`,
    `user token create cli --user ${name} --out ${HOME}/${name}.yaml`,
  ]),
  "vdc set bob --max-disk 8M",
  `network set default --shared-with ${TENANTS.join()}`,
  `backup store create store --path ${PATHS.backups} --vdcs default,${TENANTS.join()}`,
];
