/** The cluster storage. */
import type { ServiceMethods } from "../../../base/rpc/rpc.ts";
import type { CallContext } from "../../context.ts";
import { hostMethods } from "./cluster-hosts.ts";
import { initMethods } from "./cluster-init.ts";
import { deleteStorageDisks, replaceStorageDisk } from "./cluster-removal.ts";
import { getStorage } from "./cluster-status.ts";

export const storageService: ServiceMethods<"StorageService", CallContext> = {
  GetStorage: getStorage,
  ...initMethods,
  ...hostMethods,
  DeleteStorageDisks: deleteStorageDisks,
  ReplaceStorageDisk: replaceStorageDisk,
};
