/** The driver for Amazon EC2 and compatible clouds (docs/design/clouds.md). */
import { SerialQueue } from "../../base/async/concurrency.ts";
import { invalid, precondition, unavailable } from "../../base/errors.ts";
import type { VmDevices } from "../../model/cloud/devices.ts";
import type {
  CloudContext,
  CloudDriver,
  CloudImages,
  DeviceOptions,
  DeviceReport,
  Instance,
  InstanceSpec,
  InstanceState,
} from "../driver.ts";
import { Account } from "./account.ts";
import { ignore, type Parameters } from "./client.ts";
import { syncDevices } from "./devices.ts";
import { deleteImages, EXPORTED, uploadImage } from "./images.ts";
import { describeInstances, readState, requireInstance, toInstance } from "./instances.ts";
import { deleteVpcs, ensureSecurityGroup, ensureVpc } from "./vpc.ts";
import { gzipSync } from "node:zlib";
import { formatBytes } from "../../base/units.ts";
import { renderUserData } from "../user-data.ts";

const UDP = "17";

export class Ec2Driver implements CloudDriver {
  readonly images: CloudImages = {
    upload: (upload) => uploadImage(this.#account, upload),
    discard: (key) => deleteImages(this.#account, { "tag:roost:export": key }),
  };
  readonly #account: Account;
  readonly #networkQueue = new SerialQueue();
  /** By vdc and tunnel port. */
  readonly #interfaces = new Map<string, Parameters>();

  constructor(context: CloudContext) {
    this.#account = new Account(context);
  }

  async check(): Promise<void> {
    await this.list();
  }

  async list(): Promise<Instance[]> {
    return (await describeInstances(this.#account)).map(toInstance);
  }

  /** The token covers an instance that is not listed yet, and the tags cover one whose token the cloud has forgotten. */
  async launch(spec: InstanceSpec): Promise<Instance> {
    const { vmId, generation, name, vdc, tunnelPort } = spec;
    const account = this.#account;
    const [existing] = await describeInstances(account, { "tag:roost:vm": vmId, "tag:roost:generation": String(generation) });
    if (existing !== undefined) return toInstance(existing);
    const tags = { "roost:vm": vmId, "roost:generation": String(generation), "roost:tunnel-port": String(tunnelPort ?? 0) };
    const parameters = {
      ClientToken: account.deriveToken(vmId, generation),
      MinCount: 1,
      MaxCount: 1,
      ImageId: spec.image,
      InstanceType: spec.type,
      UserData: encodeUserData(spec),
      // The user data holds the tunnel's key. IMDSv2 keeps forged requests from the guest's applications away from it.
      MetadataOptions: { HttpTokens: "required", HttpPutResponseHopLimit: 1 },
      BlockDeviceMapping: await this.#mapDisks(spec),
      NetworkInterface: [await this.#networkQueue.run(() => this.#prepareInterface(spec))],
      ...account.tag(["instance", "volume"], { ...tags, "roost:vdc": vdc, Name: name }),
    };
    const response = await account
      .call("RunInstances", parameters)
      .catch(ignore(/^IdempotentInstanceTerminated$/))
      .catch((error: unknown) => {
        // Someone may have deleted the network.
        this.#interfaces.clear();
        throw error;
      });
    if (response === null) return { id: "", vmId, generation, state: "terminated", tunnelEndpoint: null };
    const [instance = response] = response.list("instancesSet");
    return { ...toInstance(instance), vmId, generation };
  }

  async start(id: string): Promise<void> {
    await this.#change("StartInstances", id);
  }

  async stop(id: string, how: "graceful" | "force"): Promise<void> {
    await this.#change("StopInstances", id, { Force: how === "force" });
  }

  async reboot(id: string): Promise<void> {
    await this.#change("RebootInstances", id);
  }

  async terminate(id: string): Promise<InstanceState> {
    if (readState(await requireInstance(this.#account, id)) === "terminated") return "terminated";
    const [instance] = (await this.#account.call("TerminateInstances", { InstanceId: [id] })).list("instancesSet");
    return instance !== undefined && readState(instance, "currentState") === "terminated" ? "terminated" : "terminating";
  }

  syncDevices(wanted: readonly VmDevices[], options: DeviceOptions): Promise<DeviceReport> {
    return syncDevices(this.#account, wanted, options);
  }

  async release(): Promise<void> {
    const ids = (await this.list()).flatMap(({ id, state }) => (state === "terminated" ? [] : id));
    if (ids.length > 0) throw precondition("cloud-has-vms", `the cloud still has instances of this cluster: ${ids.join(", ")}`);
    this.#interfaces.clear();
    const { failures, isSettled } = await this.syncDevices([], { mayRelease: true });
    if (failures[0] !== undefined) throw failures[0].error;
    if (!isSettled) throw unavailable("cloud-not-ready", "the cloud is still deleting devices");
    await deleteVpcs(this.#account);
    await deleteImages(this.#account, EXPORTED);
  }

  async close(): Promise<void> {
    this.#account.close();
  }

  async #change(action: string, id: string, parameters: Parameters = {}): Promise<void> {
    const state = readState(await requireInstance(this.#account, id));
    if (state === "terminating" || state === "terminated") throw invalid("", `instance ${id} has been terminated`);
    await this.#account.call(action, { InstanceId: [id], ...parameters });
  }

  /** An image may ask to keep its volumes after termination, and they would be billed forever. */
  async #mapDisks({ image: id, diskBytes }: InstanceSpec): Promise<Parameters[]> {
    const images = await this.#account.list("DescribeImages", "imagesSet", { ImageId: [id] }).catch(ignore(/^InvalidAMIID/));
    const image = images?.[0];
    if (image === undefined) throw invalid("", `the cloud has no image ${id}`, "check the cloud's images with `roost cloud show`");
    const volumes = image.list("blockDeviceMapping").filter((mapping) => mapping.get("ebs").exists);
    return volumes.map((volume) => {
      const DeviceName = volume.id("deviceName");
      const wantedGib = DeviceName === image.text("rootDeviceName") ? Math.ceil((diskBytes ?? 0) / 2 ** 30) : 0;
      const VolumeSize = Math.max(wantedGib, Number(volume.text("ebs", "volumeSize"))) || undefined;
      return { DeviceName, Ebs: { DeleteOnTermination: true, VolumeSize } };
    });
  }

  async #prepareInterface({ vdc, tunnelPort: port }: InstanceSpec): Promise<Parameters> {
    const key = `${vdc} ${port}`;
    const known = this.#interfaces.get(key);
    if (known !== undefined) return known;
    const { vpcId, subnetId } = await ensureVpc(this.#account, vdc);
    // The gateway's public address is unknown and can change. WireGuard ignores packets that are not signed with its key.
    const rules = port === null ? [] : [{ protocol: UDP, ports: [port, port] as const, source: "0.0.0.0/0" }];
    const groupId = await ensureSecurityGroup(this.#account, vpcId, port === null ? "roost-closed" : `roost-tunnel-${port}`, {}, rules);
    const nic = {
      DeviceIndex: 0,
      SubnetId: subnetId,
      SecurityGroupId: [groupId],
      AssociatePublicIpAddress: true,
      DeleteOnTermination: true,
    };
    this.#interfaces.set(key, nic);
    return nic;
  }
}

const MAX_USER_DATA_BYTES = 16 * 1024;

/**
 * EC2 has no seed disk and no vendor data, so a VM's whole context goes into its user data.
 * Returns it in base64, compressed if it is too large otherwise.
 */
export function encodeUserData(spec: Pick<InstanceSpec, "name" | "context">): string {
  const text = Buffer.from(renderUserData(spec));
  const bytes = text.length <= MAX_USER_DATA_BYTES ? text : gzipSync(text, { level: 9 });
  if (bytes.length <= MAX_USER_DATA_BYTES) return bytes.toString("base64");
  throw invalid(
    "context",
    `the user data and files take ${formatBytes(bytes.length)} when compressed, but EC2 accepts only ${formatBytes(MAX_USER_DATA_BYTES)}`,
    "put large files in the image, or let the guest download them",
  );
}
