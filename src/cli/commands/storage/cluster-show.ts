/** roost storage show: the cluster storage on one screen. */
import type { RoostCommand } from "../../command.ts";

export function addStorageShowCommand(group: RoostCommand): void {
  group
    .command("show")
    .description("Show the health, capacity and disks of the cluster storage")
    .sessionAction(async ({ call, consistency, json, print }) => {
      await print(json("GetStorageResponse")(await call("StorageService", "GetStorage", { consistency })));
    });
}
