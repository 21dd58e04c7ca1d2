/** The command lines to time: one for each command in the CLI's tree. A command needs an entry here only if its arguments cannot be guessed. */
import type { Command } from "commander";
import { buildProgram } from "../../../src/cli/program.ts";
import { createProcessIo } from "../../../src/cli/main.ts";
import { HANDLERS } from "../../../src/handlers.ts";
import { listCommands } from "../../support/api/cli.ts";
import { LEFT_OUT } from "./left-out.ts";

/** By name, in the fixture's directory. */
export const FILES = {
  "vm.yaml": "name: new\ncpus: 1\nmemory: 256MiB\n",
  "vm-manifest.yaml": "kind: vm\nname: new\ncpus: 1\nmemory: 256MiB\n",
  "vm.one": "NAME=new\nCPU=1\nMEMORY=256\n",
  "network.one": "NAME=new\nTYPE=RANGED\nBRIDGE=br0\nNETWORK_ADDRESS=10.41.0.0\nNETWORK_SIZE=C\n",
  "key.pub": "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOMqqnkVzrm0SdG6UOoqKLsabgH5C9okWi0dh2l9GKJl ann\n",
  "request.txt": "vm new cpus=1 memory=256\n",
  secret: "a long enough secret\n",
  ...Object.fromEntries(
    ["sample", "new"].map((name) => [
      `${name}-service.yaml`,
      `name: ${name}\nroles:\n  app:\n    count: 2\n    min: 1\n    max: 4\n    vm: { cpus: 1, memory: 256MiB }\n`,
    ]),
  ),
};

/** The options of `KIND create`, in an order that works. They create the `sample` and the `spare`, and a third object in the dry run. */
const KINDS: Record<string, (i: number) => string> = {
  vdc: () => "",
  user: () => "--role admin",
  "backup store": (i) => `--path /mnt/store${i} --plaintext`,
  "backup schedule": () => '--cron "0 2 29 2 *" --store sample --all',
  cloud: () =>
    "--driver ec2 --endpoint https://127.0.0.1:1 --region eu-west-1 --access-key-id ID --secret-file {dir}/secret --instance-type small:2:2GiB:0.1",
  peering: (i) => `--peer ${["sample", "spare", "tenant0"][i]}`,
  firewall: () => "--selector role=web --allow tcp/443",
  policy: () => "--selector role=db --rule prefer --weight 1 --place different-nodes",
  "port-forward": (i) => `--port ${2_200 + i} --vm sample --vm-port 22`,
  certificate: (i) => `--domains www${i}.example.org --email ann@example.org`,
  lb: () => "--port 80 --vms sample --network lan --member-network sample",
  ip: () => "--network lan",
  "nat-gateway": (i) => `--network ${["sample", "second", "third"][i]} --lan lan`,
  vpn: (i) => `--network lan --inner-network ${["sample", "second", "third"][i]} --subnet 10.5${i}.0.0/24`,
  "vpn peer": () => "--vpn sample",
  receiver: () => "--recipients ann@example.org --sender roost@example.org --server smtp://localhost",
  subscription: () => "",
  schedule: () => '--action stop --cron "0 3 29 2 *" --selector batch=a',
  "host-device": (i) => `--match pci:10de:220${i}`,
  volume: () => "--size 1GiB --pool default",
  template: () => "--from-vm stopped",
};

/** The commands that create the samples, while the cluster is still small. */
export const SAMPLE_LINES = [
  ...["default", "sample", "spare"].map((name) => `pool create ${name} --path /pools/${name} --shared`),
  "network create lan --bridge br0 --subnet 10.40.0.0/20 --first-ip 10.40.0.9 --size 2000 --gateway 10.40.0.1 --shared-with *",
  ...["sample", "second", "third", "spare"].map((name, i) => `network create ${name} --subnet 10.6${i}.0.0/24`),
  "node zone n2 sample",
  // It stays empty.
  "node disable n4",
  "node fencing set n2 --agent fence_dummy",
  "token create",
  "user create boss --role admin",
  ...["sample", "stopped", "paused", "trashed"].map((name) => `vm create ${name} --disk 1GiB --pool default --network sample --node n2`),
  "vm stop stopped --force",
  "vm pause paused",
  "vm delete trashed --yes",
  "snapshot create stopped sample",
  "image import sample --from-vm stopped --pool default --for-all",
  "service apply --file {dir}/sample-service.yaml",
  ...Object.entries(KINDS).flatMap(([kind, getOptions]) => ["sample", "spare"].map((name, i) => `${kind} create ${name} ${getOptions(i)}`)),
  ...["attached", "trashed"].map((name) => `volume create ${name} --size 1GiB --pool default`),
  "volume attach attached paused",
  "volume delete trashed --yes",
  "user token create sample --user sample",
];

/** Those that need the whole cluster. */
export const LAST_SAMPLE_LINES = ["backup delete {backup} --yes", "scheduler export {dir}/plan.txt"];

/** By the name of a required argument or option. Any other is `sample`, or `spare` for a deletion. */
const VALUES: Readonly<Record<string, string>> = {
  node: "n2",
  host: "n2",
  backup: "{backup}",
  task: "{task}",
  "new-name": "new",
  file: "{dir}/vm.yaml",
  for: "1h",
};

/** The arguments of the other commands. Each item of a list is timed. */
const ARGUMENTS: Readonly<Record<string, string | readonly string[]>> = {
  ...Object.fromEntries(Object.entries(KINDS).map(([kind, getOptions]) => [`${kind} create`, `new ${getOptions(2)}`])),
  ...Object.fromEntries(
    ["vdc", "firewall", "policy"].map((kind) => [`${kind} set`, kind === "vdc" ? "sample --max-vms 9" : "sample --selector role=cache"]),
  ),
  "cluster rebalance": ["", "--apply"],
  activity: ["", "--summary", "nothing-matches-this"],
  "cluster address create": "new --ip 10.0.0.250",
  "node set": "n2 --zone other",
  "node label": "n2 rack=r1",
  "node partition": "n4 sample",
  "node delete": "n4",
  "node discover": "n2",
  log: "--node n2",
  "node fencing set": "n3 --agent fence_dummy --unchecked",
  "token show": "{token}",
  "token delete": "{token}",
  "vm create": "new --disk 8GiB --pool default --network sample",
  "vm clone": "stopped --name new",
  "vm set": "sample --cpus 2",
  "vm start": "stopped",
  "vm unpause": "paused",
  "vm resume": "paused",
  "vm move-disks": "stopped --pool spare",
  "vm replace-disk": "stopped vda",
  "vm delete": "sample",
  "vm undelete": "trashed",
  "vm exec": "sample -- uptime",
  "vm keys": "sample {dir}/key.pub",
  "task start": "check-disks sample",
  "task cancel": "--all",
  apply: "--file {dir}/vm-manifest.yaml",
  export: ["", "vm"],
  "backup create": "sample --store sample",
  "backup verify": "{backup}",
  "backup copy": "{backup} --store spare",
  "backup delete": "{backup}",
  "backup undelete": "{deletedBackup}",
  "backup store set": "sample --vdcs tenant0",
  "backup schedule set": "sample --keep-last 3",
  restore: "stopped --name new",
  "pool create": "new --path /pools/new --shared",
  "pool set": "spare --nodes n1",
  "cloud set": "sample --max-vms 3",
  "network create": "new --subnet 10.70.0.0/24",
  "network set": "sample --dns 192.0.2.53",
  "firewall test": "stopped sample tcp/22",
  "port-forward set": "sample --vm-port 23",
  "certificate set": "sample --email bob@example.org",
  "lb set": "sample --member-port 8080",
  "ip set": "sample --vm sample",
  "vpn set": "sample --port 51821",
  "vpn peer set": "sample --subnets 192.168.7.0/24",
  "receiver set": "sample --min-severity error",
  "subscription ack": "sample 1",
  "schedule set": "sample --selector batch=b",
  "host-device set": "sample --vdcs tenant0",
  "volume import": "default/new.qcow2 https://127.0.0.1:1/new.qcow2",
  "volume resize": "sample 2GiB",
  "volume detach": "attached",
  "volume clone": "sample --name new",
  "volume undelete": "trashed",
  "image import": "new --from-vm stopped --pool default --for-all",
  "image download": "sample {dir}/image",
  "image delete": "sample",
  ...Object.fromEntries(["show", "rollback", "delete"].map((verb) => [`snapshot ${verb}`, "stopped sample"])),
  "snapshot create": "sample new",
  "snapshot copy": "stopped sample --name new",
  "template download": "sample {dir}/template",
  "service apply": "--file {dir}/new-service.yaml",
  "service scale": "sample app=3",
  "service delete": "sample",
  "lease show": "{ip}",
  "trash show": "trashed",
  "trash delete": "trashed",
  "zone set": "sample primary",
  "what-if": '"fail n2; drain n3; add 20 sample"',
  "scheduler plan": "--cluster {dir}/plan.txt --request {dir}/request.txt",
  "scheduler explain": "--cluster {dir}/plan.txt --request {dir}/request.txt --vm new",
  "scheduler rebalance": "--cluster {dir}/plan.txt",
  "scheduler what-if": '"fail n2" --cluster {dir}/plan.txt',
  top: "--once",
  "support-bundle": "--out {dir}/bundle.tar.gz",
  "state backup": "{dir}/state",
  "settings set": "scheduler.enabled off",
  "settings reset": "scheduler.enabled",
  "settings show": "scheduler.enabled",
  "onevm create": "{dir}/vm.one",
  "onevnet create": "{dir}/network.one",
  "user set": "sample --role operator",
  "user password": "sample",
  "user totp disable": "sample",
  "user token create": "new --user sample",
  "user token list": "sample",
  "user token show": "sample --user sample",
  "user token delete": "sample --user sample",
  "context create": "--user sample --out {dir}/context.yaml",
  "onevm delete": "sample",
  "vm list": ["", "-o wide", "-o json", "-o yaml"],
  __complete: ["vms", "nodes", "volumes", "backups"],
};

/** A quarter of the VMs. */
const BATCH = "-l batch=a --vdc *";

/** They select only paused VMs, of which the batch has none. */
const NOT_IN_BULK = ["vm unpause", "vm resume"];

/** They run last and in this order, because most of them change the cluster. */
export const BULK_LINES = [
  "apply --file {dir}/export.yaml --dry-run",
  "apply --file {dir}/export.yaml",
  `vm set ${BATCH} --label tier=gold --yes`,
  "node drain n3 --wait",
  ...["stop --yes", "start", "delete --yes"].map((verb) => `vm ${verb} ${BATCH} --wait`),
];

export async function listCommandTree(): Promise<Map<string, Command>> {
  const io = createProcessIo(new AbortController().signal);
  return new Map(listCommands(await buildProgram({ io, handlers: HANDLERS, listDir: async () => [] })));
}

/** A command that changes something is timed as a dry run. One that can select VMs by label is also timed on a quarter of them. */
export async function listCommandLines(): Promise<string[]> {
  const leftOut = new Set(LEFT_OUT.flatMap(({ commands = [] }) => commands));
  return [...(await listCommandTree())].flatMap(([name, command]) => {
    if (leftOut.has(name)) return [];
    const dryRun = command.options.some(({ long }) => long === "--dry-run") ? "--dry-run" : "";
    const cases = [ARGUMENTS[name] ?? guessArguments(command)].flat();
    const isBulk =
      dryRun !== "" && command.registeredArguments[0]?.name() === "vm" && takesSelector(command) && !NOT_IN_BULK.includes(name);
    return [...cases, ...(isBulk ? [cases[0]!.replace(/^\S+/, BATCH)] : [])].map((words) =>
      [name, ...(words.includes(" -- ") ? [dryRun, words] : [words, dryRun])].filter(Boolean).join(" "),
    );
  });
}

const takesSelector = ({ options }: Command): boolean => options.some(({ long }) => long === "--selector");

function guessArguments(command: Command): string {
  const guess = (name: string): string => VALUES[name] ?? (command.name() === "delete" ? "spare" : "sample");
  // `vm stop [vm...]` needs either names or a selector.
  const needed = command.registeredArguments.filter(({ required, variadic }) => required || (variadic && takesSelector(command)));
  return [
    ...needed.map((argument) => guess(argument.name())),
    ...command.options.filter(({ mandatory }) => mandatory).map((option) => `${option.long} ${guess(option.name())}`),
  ].join(" ");
}
