/** Forms for several VMs at once. */
import { invalid } from "../../base/errors.ts";
import type { DryRunResult } from "../../base/rpc/dry-run-result.ts";
import { splitList } from "../../base/text/option-values.ts";
import { capitalize, formatCount } from "../../base/text/words.ts";
import type { ListPoolsResponse__Output } from "../../gen/roost/v1/resource.ts";
import { desiredDefinition } from "../../model/vm/definition-diff.ts";
import { applySetOptions } from "../../model/vm/definition-options.ts";
import { BITLOCKER_WARNING } from "../../model/vm/secure-boot.ts";
import { read } from "../client/api.ts";
import { type BatchResult, sendBatch, type VmRequest } from "../client/batch.ts";
import { fetchVm, type VmRow } from "../client/store.ts";
import { formatCommand } from "../format/shell-commands.ts";
import { formatNames } from "../format/text.ts";
import { listVmLabels } from "../view-models/labels.ts";
import { createBackup } from "./backup.ts";
import { choices, describePools, type Form, listHostNames } from "./form.ts";
import { listPairs, parsePairs } from "./pairs.ts";
import { formatProtectionLoss, mergeByAction } from "../../base/rpc/protection-losses.ts";

const MAX_NAMES = 30;

type Texts = Record<string, string>;

interface BulkForm extends Pick<Form, "about" | "confirms"> {
  fields?: Form["fields"];
  request: (values: Texts) => VmRequest;
  command: (names: string[], values: Texts) => string;
}

function powerForm(verb: "start" | "stop" | "restart" | "suspend" | "pause" | "unpause", about: string): () => BulkForm {
  return () => ({
    about,
    request: () => ({ field: `${verb}Vm` }),
    command: (names) => formatCommand(["vm", verb, ...names]),
  });
}

const FORMS = {
  Start: powerForm("start", "Starts each VM, or resumes it if it is suspended."),
  Stop: powerForm("stop", "Asks each guest to shut down cleanly."),
  Restart: powerForm("restart", "Asks each guest to reboot cleanly."),
  Suspend: powerForm("suspend", "Saves each VM's memory to disk, and stops the VM."),
  Pause: powerForm("pause", "Stops each VM's CPUs. Its memory stays allocated."),
  Resume: powerForm("unpause", "Each guest continues from where it was paused."),
  Migrate: () => ({
    about: "The VMs keep running. Any local disks are copied to the target node.",
    fields: { node: { label: "Target node", value: "", options: { "": "Automatic", ...choices(listHostNames()) }, isWide: true } },
    request: (values) => ({ field: "migrateVm", body: () => values }),
    command: (names, { node }) => formatCommand(["vm", "migrate", ...names], { node: node || false }),
  }),
  async "Move disks of"() {
    const { pools } = await read<ListPoolsResponse__Output>("/pools");
    return {
      about: "Moves each VM's own disks, and then the original files to the trash. Running VMs keep running.",
      fields: { pool: { label: "Target pool", options: describePools(pools), isNeeded: true, isWide: true } },
      request: (values) => ({ field: "moveDisks", body: () => values }),
      command: (names, flags) => formatCommand(["vm", "move-disks", ...names], flags),
    };
  },
  "Enroll certificates in": () => ({
    about: `Adds Microsoft's Secure Boot certificates of 2023. ${capitalize(BITLOCKER_WARNING)}.`,
    request: () => ({ field: "enrollCertificates" }),
    command: (names) => formatCommand(["vm", "enroll-certificates", ...names]),
  }),
  Snapshot: () => ({
    about: "Creates a snapshot of each VM. They do not show the same instant.",
    fields: { name: { label: "Snapshot name", isNeeded: true, isWide: true } },
    request: (values) => ({ field: "createSnapshot", body: () => values }),
    command: (names, { name = "" }) => names.map((vm) => formatCommand(["snapshot", "create", vm, name])).join("\n"),
  }),
  "Back up": async () => ({
    about: "The VMs keep running. A manual backup is kept until you delete it.",
    fields: { store: (await createBackup()).fields["store"]! },
    request: (values) => ({ field: "createBackup", body: () => values }),
    command: (names, flags) => formatCommand(["backup", "create", ...names], flags),
  }),
  Label(vms) {
    const keys = [...new Set(vms.flatMap(({ definition }) => Object.keys(definition?.labels ?? {})))];
    const toFlags = ({ set = "", remove = "" }: Texts) => {
      const labels = parsePairs("set", set);
      const both = splitList(remove).find((key) => Object.hasOwn(labels, key));
      if (both !== undefined) throw invalid("remove", `the label ${both} cannot be both set and removed`);
      return { label: listPairs(labels), removeLabel: splitList(remove) };
    };
    return {
      about: "Their other labels stay. Firewalls, load balancers and schedules that select by label follow at once.",
      fields: {
        set: { label: "Set labels", list: { of: "pairs", noun: "label", options: listVmLabels() } },
        remove: { label: "Remove labels", list: { of: "names", noun: "key", options: keys } },
      },
      request: (values) => ({
        field: "setVm",
        async body(row) {
          const vm = await fetchVm(row);
          const { label, removeLabel } = toFlags(values);
          const before = desiredDefinition(vm);
          const definition = applySetOptions(before, { label, removeLabel: removeLabel.filter((key) => key in (before.labels ?? {})) });
          return { definition, revision: vm.revision };
        },
      }),
      command: (names, values) => formatCommand(["vm", "set", ...names], toFlags(values)),
    };
  },
  Delete: () => ({
    about: "Running VMs are force stopped. You can restore what goes to the trash until its retention period expires.",
    confirms: "delete",
    request: () => ({ field: "deleteVm" }),
    command: (names) => formatCommand(["vm", "delete", ...names]),
  }),
} satisfies Record<string, (vms: readonly VmRow[]) => BulkForm | Promise<BulkForm>>;

export type BulkVerb = keyof typeof FORMS;

/** Refusals are only warnings while some VM would be accepted. */
function mergeDryRuns(verb: BulkVerb, { accepted, failed, dryRuns }: BatchResult): DryRunResult {
  const changed = accepted.map(({ result }) => result).filter(({ summary }) => summary !== "");
  const lost = dryRuns.flatMap(({ protectionLosses }) => protectionLosses);
  const repeated = new Set(lost.map((loss) => formatProtectionLoss(loss)));
  const refusals = failed.map(({ vm, error }) => `the dry run failed for ${vm.name}: ${error.message}`);
  const warnings = new Set([...refusals, ...changed.flatMap((result) => result.warnings)]);
  return {
    summary: changed.length === 0 ? "" : `${verb.toLowerCase()} ${formatCount(changed.length, "VM")}`,
    response: accepted.length === 0 ? { blockers: refusals } : { warnings: [...warnings].filter((warning) => !repeated.has(warning)) },
    effects: mergeByAction(dryRuns.flatMap(({ effects }) => effects)),
    protectionLosses: mergeByAction(lost),
    losses: dryRuns.flatMap(({ losses }) => losses),
    events: [],
    skipped: [],
  };
}

/** @param run sends the requests, and reports their results */
export async function bulkForm(verb: BulkVerb, vms: readonly VmRow[], run: (request: VmRequest) => void): Promise<Form> {
  const { about, request, command, ...parts }: BulkForm = await FORMS[verb](vms);
  const names = vms.map(({ name }) => name);
  return {
    title: `${verb} ${formatCount(vms.length, "VM")}`,
    about: `${about} This applies to ${formatNames(names, MAX_NAMES)}.`,
    fields: {},
    ...parts,
    preview: async (values, signal) => mergeDryRuns(verb, await sendBatch(vms, request(values), { signal })),
    blockers: ({ blockers = [] }: { blockers?: string[] }) => blockers,
    isFinal: true,
    submit: (values) => run(request(values)),
    command: (values) => command(names, values),
  };
}
