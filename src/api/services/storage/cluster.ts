/** The cluster storage. */
import type { ServiceMethods } from "../../../base/rpc/rpc.ts";
import type { CallContext } from "../../context.ts";
import { deleteStorageDisks } from "./cluster-removal.ts";
import { getStorage } from "./cluster-status.ts";

export const storageService: ServiceMethods<"StorageService", CallContext> = {
  GetStorage: getStorage,
  DeleteStorageDisks: deleteStorageDisks,
};
