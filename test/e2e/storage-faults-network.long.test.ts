// @area ceph
import { testStorageFaults } from "./storage-faults.ts";

await testStorageFaults(["cluster-network-outage", "cut-off"], { storageNetwork: true });
