/** All forms and their dialog. Loaded when the first form is opened, to keep the initial download small. */
export { FormDialog } from "../components/form/dialog.tsx";
export * from "./access.ts";
export * from "./alerts.ts";
export * from "./backup.ts";
export * from "./cluster.ts";
export * from "./firewall.ts";
export * from "./resource.ts";
export * from "./node.ts";
export * from "./policy.ts";
export * from "./remedy.ts";
export * from "./snapshot.ts";
export * from "./restore.ts";
export * from "./storage.ts";
export * from "./vm-hardware.ts";
export * from "./vm-lifecycle.ts";
export * from "./vm.ts";
export * from "./volume.ts";
