/** What the search can do besides opening a page. */
import { spellKind } from "../../base/text/words.ts";
import { canUseVm, fetchVm, getVdcName, hasRole, hasRoleAnywhere, nodes, type Vm, type VmRow, vms } from "../client/store.ts";
import type * as Forms from "../forms/all.ts";
import type { Form } from "../forms/form.ts";
import { findKindPage } from "../pages.tsx";
import { objectPath } from "../router.ts";
import type { Entry } from "./match.ts";

interface SearchAction extends Pick<Entry, "name" | "href" | "form"> {
  isAllowed: () => boolean;
}

const isAdmin = (): boolean => hasRole("admin", null);
const isOperator = (): boolean => hasRole("operator", null);
const isOperatorAnywhere = (): boolean => hasRoleAnywhere("operator");

function toCreateAction(kind: string, isAllowed: () => boolean, noun = spellKind(kind)): SearchAction {
  return { name: `Create ${noun}`, href: findKindPage(kind)!.path, isAllowed, form: (forms) => forms.createResource(kind) };
}

const TENANT_KINDS = ["network", "firewall", "floating-ip", "load-balancer", "certificate", "nat-gateway", "vpn", "peering", "schedule"];

const ACTIONS: readonly SearchAction[] = [
  { name: "Create VM", href: "/create", isAllowed: isOperatorAnywhere },
  { name: "Create service", href: "/services", isAllowed: isOperatorAnywhere, form: (forms) => forms.createService() },
  { name: "Add node", href: "/nodes", isAllowed: isAdmin, form: (forms) => forms.addNode() },
  { name: "Import VM", href: "/import", isAllowed: isAdmin },
  { name: "Import image", href: "/images", isAllowed: isAdmin },
  ...TENANT_KINDS.map((kind) => toCreateAction(kind, isOperatorAnywhere)),
  { name: "Create storage pool", href: "/pools", isAllowed: isAdmin, form: (forms) => forms.createPool() },
  { name: "Add storage disk", href: "/cluster-storage", isAllowed: isAdmin, form: (forms) => forms.addStorageDisk() },
  ...["port-forward", "backup-store", "vdc"].map((kind) => toCreateAction(kind, isAdmin)),
  toCreateAction("backup-schedule", isOperator),
  toCreateAction("policy", isOperator, "placement policy"),
  toCreateAction("receiver", isAdmin, "alert receiver"),
  { name: "Add user", href: "/users?add=user", isAllowed: () => hasRoleAnywhere("admin") },
];

export function listActions(): Entry[] {
  return ACTIONS.filter(({ isAllowed }) => isAllowed()).map((action) => ({ ...action, kind: "Action", keywords: "new add create" }));
}

type VmAction = [verb: string, isAllowed: (vm: VmRow) => boolean, open: (forms: typeof Forms, vm: Vm) => Form | Promise<Form>];

const operates = (vm: VmRow): boolean => hasRole("operator", getVdcName(vm));

const VM_ACTIONS: readonly VmAction[] = [
  ["Start", (vm) => canUseVm(vm) && (vm.desired !== "on" || vm.state === "failed"), (forms, vm) => forms.startVm(vm)],
  ["Stop", (vm) => canUseVm(vm) && vm.desired === "on", (forms, vm) => forms.actionForm("vm", "StopVm", vm)],
  ["Restart", (vm) => canUseVm(vm) && vm.state === "running", (forms, vm) => forms.actionForm("vm", "RestartVm", vm)],
  ["Migrate", isOperator, (forms, vm) => forms.migrateVm(vm)],
  ["Edit", operates, (forms, vm) => forms.changeVm(vm)],
  ["Snapshot", operates, (forms, vm) => forms.createSnapshot(vm)],
  ["Back up", operates, (forms, vm) => forms.createBackup(vm.name)],
];

/** `Stop web1`, `Drain n2`. */
export function listObjectActions(): Entry[] {
  const ofVms = [...vms.value.values()].flatMap((vm) =>
    VM_ACTIONS.filter(([, isAllowed]) => isAllowed(vm)).map(([verb, , open]): Entry => ({
      name: `${verb} ${vm.name}`,
      kind: "Action",
      href: objectPath({ kind: "vm", name: vm.name }),
      form: async (forms) => await open(forms, await fetchVm(vm)),
    })),
  );
  const hosts = nodes.value.filter(({ state, witness }) => isAdmin() && state === "ready" && !witness);
  const ofNodes = hosts.map(({ name }): Entry => ({
    name: `Drain ${name}`,
    kind: "Action",
    href: objectPath({ kind: "node", name }),
    form: (forms) => forms.drainNode(name, false),
  }));
  return [...ofVms, ...ofNodes];
}
