/** Uploads an image to a datastore as a flat disk, which ESXi can copy without vCenter. Its name in the cloud is its datastore path. */
import { createHash } from "node:crypto";
import { Readable } from "node:stream";
import { ignore } from "../../base/failures.ts";
import type { CloudImages, ImageUpload } from "../driver.ts";
import { findByName, findDatacenter, toFileUrl } from "./datastores.ts";
import { requireSuccess } from "./download.ts";
import { sendRequest } from "./https.ts";
import { readName } from "./inventory.ts";
import { formatArguments, type Ref, type SoapSession } from "./soap.ts";

const BLOCK_BYTES = 4 * 2 ** 20;

export function openImages(session: SoapSession, clusterId: string): CloudImages {
  const { cloud, signal } = session;
  const locate = async (key: string) => {
    const { ref, properties } = await findByName(session, "datastore", cloud.options?.["datastore"]);
    const datastore = readName(properties);
    const dir = `roost-image-${createHash("sha256").update(`${clusterId}/${key}`).digest("hex").slice(0, 16)}`;
    return { datacenter: await findDatacenter(session, ref), datastore, dir, path: `[${datastore}] ${dir}` };
  };
  return {
    async upload(upload) {
      const { datacenter, datastore, dir, path } = await locate(upload.key);
      await makeDirectory(session, datacenter.ref, path);
      const put = async (file: string, body: string | Readable, bytes: number): Promise<void> => {
        const url = toFileUrl(session, datacenter.path, datastore, `${dir}/${file}`);
        const headers = { cookie: session.cookie, "content-type": "application/octet-stream", "content-length": String(bytes) };
        const response = await sendRequest({ url, fingerprint: cloud.fingerprint ?? "", method: "PUT", headers, body, signal });
        requireSuccess(response.resume(), file, "upload");
      };
      await put("disk-flat.vmdk", Readable.from(readBlocks(upload), { highWaterMark: 2 }), upload.sizeBytes);
      // The session may have expired meanwhile, and only a call renews it. The descriptor comes last, so that no partial disk can be used.
      await makeDirectory(session, datacenter.ref, path);
      const descriptor = formatDescriptor(upload.sizeBytes / 512);
      await put("disk.vmdk", descriptor, descriptor.length);
      return `${path}/disk.vmdk`;
    },
    async discard(key) {
      const { datacenter, path } = await locate(key);
      const args = formatArguments({ name: path, datacenter: datacenter.ref });
      await session
        .runTask("DeleteDatastoreFile_Task", await session.getService("fileManager"), args)
        .catch(ignore("vsphere-file-not-found"));
    },
  };
}

/** Does nothing if it exists. */
export async function makeDirectory(session: SoapSession, datacenter: Ref, name: string): Promise<void> {
  const args = formatArguments({ name, datacenter, createParentDirectories: true });
  await session.call("MakeDirectory", await session.getService("fileManager"), args).catch(ignore("vsphere-exists"));
}

async function* readBlocks({ sizeBytes, read }: ImageUpload): AsyncGenerator<Buffer> {
  for (let offset = 0; offset < sizeBytes; offset += BLOCK_BYTES) {
    const block = Buffer.alloc(Math.min(BLOCK_BYTES, sizeBytes - offset));
    await read(offset, block);
    yield block;
  }
}

function formatDescriptor(sectors: number): string {
  const geometry = { cylinders: Math.max(1, Math.floor(sectors / (255 * 63))), heads: 255, sectors: 63 };
  const header = ["# Disk DescriptorFile", "version=1", "CID=fffffffe", "parentCID=ffffffff", 'createType="vmfs"'];
  const database = ['ddb.adapterType = "lsilogic"', ...Object.entries(geometry).map(([key, value]) => `ddb.geometry.${key} = "${value}"`)];
  return [...header, `RW ${sectors} VMFS "disk-flat.vmdk"`, ...database, ""].join("\n");
}
