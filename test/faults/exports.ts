/** The case of an image export. Whatever happens, the cloud keeps exactly the machine images that were recorded. */
import type { CloudDriver } from "../../src/cloud/driver.ts";
import type { CloudSpec } from "../../src/model/cloud/cloud.ts";
import type { Case } from "./cases.ts";
import type { World } from "./world.ts";

const CLOUD: CloudSpec = {
  id: "cloud",
  name: "aws",
  driver: "ec2",
  endpoint: "",
  region: "eu-west-1",
  accessKeyId: "id",
  caFingerprint: "",
  secret: "secret",
  images: {},
  instanceTypes: [{ name: "small", cpus: 1, memoryMib: 1_024, costPerHour: 1 }],
  maxVms: 1,
  vdcs: ["default"],
};

export const EXPORT_IMAGE: Omit<Case, "action" | "disks"> = {
  before: "present",
  after: "present",
  async prepare(world, id) {
    await world.request({ type: "resource.create", kind: "cloud", spec: CLOUD });
    // The volume that the case starts with is no image.
    await world.request({ type: "volume.delete", volumeId: id });
    while (world.state.volumes.has(id)) await world.clock.sleep(100);
    const volume = { id, pool: "images", file: "image-gold", vdc: "default", source: "/base.raw", image: "gold" };
    await world.request({ type: "volume.import", volume, nodeId: "n2" });
    while (!world.isQuiet(id)) await world.clock.sleep(100);
  },
  ask: async (world) => void (await world.request({ type: "image.export", name: "gold", cloudId: CLOUD.id })),
  verify({ state, machineImages }, _id, isDone) {
    const recorded = Object.values(state.clouds.get(CLOUD.id)!.images);
    const isRight = recorded.length === Number(isDone) && recorded.join() === [...machineImages].join();
    return isRight ? null : `the cloud's row has [${recorded.join()}], and the cloud [${[...machineImages].join()}]`;
  },
};

/** @param gate injects the faults */
export function openImageCloud(
  { machineImages }: World,
  gate: <T>(operation: string, change: () => Promise<T>) => Promise<T>,
): CloudDriver {
  const driver: Pick<CloudDriver, "images" | "close"> = {
    images: {
      upload: ({ key }) => gate("cloud.upload", async () => (machineImages.add(key), key)),
      discard: (key) => gate("cloud.discard", async () => void machineImages.delete(key)),
    },
    close: async () => {},
  };
  return driver as CloudDriver;
}
