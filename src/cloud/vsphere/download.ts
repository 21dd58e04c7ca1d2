/** The two ways to download the disk of a stopped VM. Both only read, and neither depends on range requests. */
import { createHash, type Hash } from "node:crypto";
import type { IncomingMessage } from "node:http";
import { sleep } from "../../base/async/timeout.ts";
import { damaged, denied, precondition, unavailable } from "../../base/errors.ts";
import { ignore, runInBackground } from "../../base/failures.ts";
import type { VsphereDisk } from "./hardware.ts";
import { DATASTORE_PATH, findDatacenter, toFileUrl } from "./datastores.ts";
import { readText, sendRequest, streamBody } from "./https.ts";
import { type Element, formatArgument, type Ref, type SoapSession } from "./soap.ts";

const LEASE_POLL_MS = 250;
const MAX_LEASE_POLLS = 1_200;
const EXPORT_PATH = /^\/(?:ha-)?nfc\/[\w-]+\/[\w.-]+\.vmdk$/;

export interface Download {
  /** `vmdk` is a stream-optimized one. */
  format: "raw" | "vmdk";
  /** Yields the bytes from `offset` on. After a failure, it can be called again with the number of bytes that were received. */
  read(offset: number): AsyncGenerator<Buffer>;
}

/** Null unless the disk is one flat file in a datastore that serves files. vSAN does not, and a disk with snapshots has deltas. */
export async function findFlatFile(session: SoapSession, host: Ref, { device, sizeBytes }: VsphereDisk): Promise<Download | null> {
  const [, datastore, dir = "", file] = DATASTORE_PATH.exec(device.text("backing", "fileName")) ?? [];
  if (datastore === undefined || device.has("backing", "parent")) return null;
  const { cloud, signal } = session;
  const { path } = await findDatacenter(session, host);
  const get = async (name: string, headers = {}): Promise<[IncomingMessage, URL]> => {
    const url = toFileUrl(session, path, datastore, dir + name);
    return [await sendRequest({ url, fingerprint: cloud.fingerprint ?? "", headers: { cookie: session.cookie, ...headers }, signal }), url];
  };
  const [descriptor, descriptorUrl] = await get(file!);
  // An ended session or a rate limit says nothing about the disk.
  if (descriptor.statusCode === 401 || descriptor.statusCode === 503) requireSuccess(descriptor, file!);
  const text = await readText(descriptor, descriptorUrl, signal);
  // Only the descriptor knows the name of the data file, and has the last word on whether there is a parent.
  const extents = [...text.matchAll(/^(?:RW|RDONLY|NOACCESS) .*$/gm)];
  const [, sectors, extent] = /^RW (\d+) (?:VMFS|FLAT) "([^"/]+)"(?: 0)?\s*$/.exec(extents[0]?.[0] ?? "") ?? [];
  const isFlat = extents.length === 1 && Number(sectors) * 512 === sizeBytes && /^parentCID\s*=\s*f{8}\s*$/im.test(text);
  if (descriptor.statusCode !== 200 || !isFlat) return null;
  return {
    format: "raw",
    async *read(offset) {
      const [response, url] = await get(extent!, offset === 0 ? {} : { range: `bytes=${offset}-` });
      requireSuccess(response, extent!);
      const isRange = response.statusCode === 206 && response.headers["content-range"]?.startsWith(`bytes ${offset}-`) === true;
      for await (const chunk of skip(streamBody(response, url, signal), isRange ? 0 : offset)) {
        if ((offset += chunk.length) > sizeBytes) throw damaged(`${extent} (it is larger than its disk)`);
        yield chunk;
      }
      if (offset < sizeBytes) throw unavailable("download-incomplete", `${extent} ended after ${offset} of ${sizeBytes} bytes`);
    },
  };
}

/** Has the host merge the disk's deltas into one stream, and compares that with the host's checksum. */
export function exportDisk(session: SoapSession, vm: Ref, disk: VsphereDisk, all: readonly VsphereDisk[]): Download {
  const { cloud, signal } = session;
  // It spans all attempts, so it also proves that a resumed stream matches what came before.
  const hash = createHash("sha1");
  return {
    format: "vmdk",
    async *read(offset) {
      const lease = (await session.call("ExportVm", vm)).get("returnval").ref;
      const ended = new AbortController();
      let isComplete = false;
      try {
        const info = await waitForLease(session, lease);
        runInBackground("renewing an export lease", renewLease(session, lease, info.number("leaseTimeout") * 1_000, ended.signal));
        const device = findDeviceUrl(info, disk, all);
        const url = parseExportUrl(device.text("url"), cloud.endpoint);
        if (url === null)
          throw precondition(
            "vsphere-invalid-response",
            `${cloud.endpoint} offered disk ${disk.address} at a URL that is not an export of an ESXi host`,
          );
        // vCenter sends us to the VM's host. That URL carries a ticket, so the host does not get our session.
        const isSameServer = url.host === new URL(`https://${cloud.endpoint}`).host;
        const fingerprint = isSameServer ? (cloud.fingerprint ?? "") : device.text("sslThumbprint");
        const response = await sendRequest({ url, fingerprint, headers: isSameServer ? { cookie: session.cookie } : {}, signal });
        requireSuccess(response, `disk ${disk.address}`);
        for await (const chunk of skip(streamBody(response, url, signal), offset)) {
          hash.update(chunk);
          yield chunk;
        }
        checkManifest(await session.call("HttpNfcLeaseGetManifest", lease), device.text("key"), hash, disk);
        isComplete = true;
      } finally {
        ended.abort();
        // The VM cannot be powered on while it has a lease.
        await session.cleanUp(isComplete ? "HttpNfcLeaseComplete" : "HttpNfcLeaseAbort", lease);
      }
    },
  };
}

/** The server chooses the host, so nothing else is left to it: it must not be able to make a node call some other service. */
function parseExportUrl(text: string, address: string): URL | null {
  const url = URL.parse(text.replace(/^https:\/\/\*(?::\d+)?/, `https://${address}`));
  if (url?.protocol !== "https:" || !["", new URL(`https://${address}`).port].includes(url.port)) return null;
  return EXPORT_PATH.test(url.pathname + url.search) ? url : null;
}

async function waitForLease(session: SoapSession, lease: Ref): Promise<Element> {
  for (let poll = 0; poll < MAX_LEASE_POLLS; poll++) {
    const properties = await session.read(lease, ["state", "info", "error"]);
    if (properties.text("state") === "ready") return properties.get("info");
    if (properties.text("state") !== "initializing")
      throw precondition(
        "vsphere-failed",
        `${session.cloud.endpoint} cannot export the VM: ${properties.text("error", "localizedMessage").replace(/\.$/, "")}`,
      );
    await sleep(LEASE_POLL_MS, session.signal);
  }
  throw unavailable("vsphere-failed", `${session.cloud.endpoint} has not started the export`);
}

/** A lease expires unless progress is reported, even while data is flowing. */
async function renewLease(session: SoapSession, lease: Ref, timeoutMs: number, signal: AbortSignal): Promise<void> {
  for (const periodMs = Math.min(timeoutMs / 4 || Infinity, 30_000); !signal.aborted; await sleep(periodMs, signal))
    await session.call("HttpNfcLeaseProgress", lease, formatArgument("percent", 0)).catch(ignore(["RoostError", "AbortError"]));
}

/** A key ends like `/ParaVirtualSCSIController1:0`. How controllers are numbered there is not documented, so only their order is used. */
function findDeviceUrl(info: Element, disk: VsphereDisk, all: readonly VsphereDisk[]): Element {
  const { className } = disk.controller;
  const offered = info.list("deviceUrl").flatMap((device) => {
    const [, name, bus, unit] = /\/([A-Za-z]+)(\d+):(\d+)$/.exec(device.text("key")) ?? [];
    return name === className && device.text("disk") === "true" ? { device, bus: Number(bus), unit: Number(unit) } : [];
  });
  const siblings = all.filter(({ controller }) => controller.className === className);
  const found = offered.toSorted((a, b) => a.bus - b.bus || a.unit - b.unit)[siblings.indexOf(disk)];
  if (offered.length === siblings.length && found?.unit === disk.device.number("unitNumber")) return found.device;
  const hint = "delete the VM's snapshots in vSphere, or export it as an OVA";
  throw precondition("vsphere-invalid-response", `the export does not identify disk ${disk.address}`, hint);
}

function checkManifest(manifest: Element, key: string, hash: Hash, { address }: VsphereDisk): void {
  const entry = manifest.list("returnval").find((one) => one.text("key") === key);
  const expected = entry?.text("sha1") || (entry?.text("checksumType") === "sha1" ? entry.text("checksum") : "");
  // Without a checksum, the converter still refuses a stream that is incomplete or does not decompress.
  if (expected !== "" && expected.toLowerCase() !== hash.copy().digest("hex"))
    throw damaged(`disk ${address} (its checksum differs from the host's)`, "import the VM again");
}

export function requireSuccess(response: IncomingMessage, what: string, transfer = "download"): void {
  const { statusCode: status = 0 } = response;
  if (status >= 200 && status < 300) return;
  response.destroy();
  const reason = `the ${transfer} of ${what} failed with HTTP ${status}`;
  // A host responds with 500 while a file is locked, and with 401 once the session has ended.
  throw status === 403
    ? denied("vsphere-denied", reason, "give the user the privileges that `roost docs vsphere` lists")
    : unavailable("download-failed", reason);
}

async function* skip(chunks: AsyncIterable<Buffer>, bytes: number): AsyncGenerator<Buffer> {
  for await (const chunk of chunks) {
    if (bytes < chunk.length) yield chunk.subarray(bytes);
    bytes = Math.max(0, bytes - chunk.length);
  }
}
