/**
 * A proxy that makes VMware's simulator as strict as users report real hosts to be. Everything needs a session, ranges are ignored, the files of a
 * running VM are locked, a guest takes time to shut down, and a snapshot freezes the flat file. It also adds exports, whose leases expire,
 * admission control for CPU reservations, unique names, and refuses to reconfigure a VM that is running.
 */
import { execFileSync } from "node:child_process";
import { createHash, randomBytes, randomUUID, X509Certificate } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { createServer, type Server } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer, text as readAll } from "node:stream/consumers";
import { type Ref, SoapSession } from "../../../src/cloud/vsphere/soap.ts";
import type { CloudSpec } from "../../../src/model/cloud/cloud.ts";
import { CREDENTIALS, startVcsim } from "./vcsim.ts";

export const DISK_BYTES = 4 * 2 ** 20;
export const LEASE_TIMEOUT_MS = 6_000;
const SHUTDOWN_MS = 300;

/** A bridge in the guest, and a virtual NIC. */
const GUEST_NICS = [
  ["172.17.0.1", -1],
  ["192.0.2.7", 4_000],
]
  .map(
    ([ip, key]) =>
      `<GuestNicInfo><ipAddress>fe80::1</ipAddress><ipAddress>${ip}</ipAddress><deviceConfigId>${key}</deviceConfigId></GuestNicInfo>`,
  )
  .join("");
/** More than any host has. */
const MAX_RESERVATION_MHZ = 1_000_000;

export const toRef = (id: string): Ref => ({ type: "VirtualMachine", id });

export interface GuestState {
  /** By unit number. Each VM has two. */
  disks: Buffer[];
  isRunning: boolean;
  /** Counts its runs. */
  contentId: number;
  hasSnapshot?: boolean;
  hasTools?: boolean;
  ignoresShutdown?: boolean;
  reservationMhz?: number;
  /** A client has created it, so it has the disks that the simulator says. */
  isNew?: boolean;
}

interface Lease {
  vmId: string;
  streams: Buffer[];
  renewedMs: number;
  isOpen: boolean;
}

export class StrictHost {
  address = "";
  fingerprint = "";
  /** As on vSAN. */
  servesFiles = true;
  corruptsExports = false;
  /** The path that `/folder` expects in `dcPath`. */
  datacenter = "";
  /** Responds with 503 to the requests for which this is true, like a host at its rate limit. */
  isBusy: (call: string) => boolean = () => false;
  /** Changes the simulator's responses and the URLs of exports. */
  rewrite = (xml: string): string => xml;
  /** Runs when half of a disk has been sent. */
  onHalfway: (response: ServerResponse, vmId: string) => void | Promise<void> = () => {};
  /** SOAP methods, and the HTTP methods of all other requests. */
  readonly calls: string[] = [];
  /** The files that clients have uploaded, by path. */
  readonly uploads = new Map<string, Buffer>();
  /** Carries out the requests for which this is true, but closes the connection instead of responding. */
  losesResponse: (call: string) => boolean = () => false;
  readonly sessions = new Set<string>();
  readonly leases = new Map<string, Lease>();
  readonly #guests = new Map<string, GuestState>();
  readonly #newNames = new Set<string>();
  /** The VMs that the simulator starts with. */
  #builtIn: ReadonlySet<string> | null = null;
  readonly #idByName = new Map<string, string>();
  readonly #dir = mkdtempSync(join(tmpdir(), "roost-vsphere-"));
  readonly #servers: Server[] = [];
  #simulator!: Awaited<ReturnType<typeof startVcsim>>;
  /** vCenter leaves exports to the VM's host, which has its own certificate. */
  #exporter = { address: "*", thumbprint: "" };

  static async start(kind: "esx" | "vcenter"): Promise<StrictHost> {
    const host = new StrictHost();
    host.#simulator = await startVcsim(kind);
    host.datacenter = kind === "esx" ? "ha-datacenter" : "DC0";
    const { address, certificate } = await host.#listen();
    [host.address, host.fingerprint] = [address, certificate.fingerprint256];
    host.#builtIn = new Set((await host.asAdmin((session) => session.list("VirtualMachine", ["name"]))).map(({ ref }) => ref.id));
    host.calls.length = 0;
    if (kind === "esx") return host;
    const esxi = await host.#listen("127.0.0.2", Number(address.split(":")[1]));
    host.#exporter = { address: esxi.address, thumbprint: esxi.certificate.fingerprint };
    return host;
  }

  async stop(): Promise<void> {
    for (const server of this.#servers) server.close().closeAllConnections();
    await this.#simulator.stop();
    rmSync(this.#dir, { recursive: true });
  }

  get cloud(): CloudSpec {
    const login = { endpoint: this.address, username: CREDENTIALS.username, secret: CREDENTIALS.password };
    const unused = { region: "", accessKeyId: "", caFingerprint: "", images: {}, instanceTypes: [], maxVms: 10, vdcs: [] };
    return {
      id: "vc",
      name: "vc",
      driver: "vsphere",
      ...login,
      fingerprint: this.fingerprint.replaceAll(":", "").toLowerCase(),
      ...unused,
      networks: { default: "VM Network" },
    };
  }

  /** For what an admin does in vSphere. */
  async asAdmin<T>(use: (session: SoapSession) => Promise<T>): Promise<T> {
    const session = new SoapSession(this.cloud, new AbortController().signal);
    await using _ = { [Symbol.asyncDispose]: () => session.logOut() };
    return await use(session);
  }

  guest(id: string): GuestState {
    // Random data, then zeros, then random data.
    const createDisk = (): Buffer => randomBytes(DISK_BYTES).fill(0, DISK_BYTES / 4, DISK_BYTES / 2);
    const isNew = this.#builtIn?.has(id) === false;
    if (!this.#guests.has(id)) this.#guests.set(id, { disks: [createDisk(), createDisk()], isRunning: !isNew, isNew, contentId: 0 });
    return this.#guests.get(id)!;
  }

  async #listen(ip = "127.0.0.1", port = 0): Promise<{ address: string; certificate: X509Certificate }> {
    const options = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=esxi -keyout -".split(" ");
    const pem = execFileSync("openssl", options, { stdio: ["ignore", "pipe", "ignore"] });
    const server = createServer({ key: pem, cert: pem }, (request, response) => {
      void (request.url === "/sdk" ? this.#serveSoap(request, response) : this.#serveDisk(request, response)).catch(() =>
        response.destroy(),
      );
    });
    this.#servers.push(server);
    await once(server.listen(port, ip), "listening");
    return { address: `${ip}:${(server.address() as AddressInfo).port}`, certificate: new X509Certificate(pem) };
  }

  async #serveSoap(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const body = await readAll(request);
    const { cookie = "" } = request.headers;
    const [, method = "", target = ""] = /<Body><(\w+)[^>]*><_this [^>]*>([^<]*)/.exec(body) ?? [];
    this.calls.push(method);
    if (this.isBusy(method)) return void response.writeHead(503).end();
    const send = (status: number, content: string): void =>
      void response.writeHead(status).end(`<soapenv:Envelope><soapenv:Body>${content}</soapenv:Body></soapenv:Envelope>`);
    const reply = (content = ""): void => send(200, `<${method}Response>${content}</${method}Response>`);
    const fail = (type: string): void =>
      send(500, `<soapenv:Fault><faultstring>${type}</faultstring><detail><${type}Fault/></detail></soapenv:Fault>`);
    const forward = (): Promise<Response> => fetch(`http://${this.#simulator.address}/sdk`, { method: "POST", body, headers: { cookie } });

    if (!this.sessions.has(cookie) && !["RetrieveServiceContent", "Login"].includes(method)) {
      const missing = '<missingSet><path>name</path><fault><fault xsi:type="NotAuthenticated"/></fault></missingSet>';
      return method === "RetrievePropertiesEx" ? reply(`<returnval><objects>${missing}</objects></returnval>`) : fail("NotAuthenticated");
    }
    const leaseId = /type="HttpNfcLease">([^<]*)/.exec(body)?.[1];
    if (leaseId !== undefined) return this.#isAlive(leaseId) ? reply(this.rewrite(this.#callLease(method, leaseId))) : fail("Timedout");
    if (["ExportVm", "PowerOnVM_Task"].includes(method) && [...this.leases].some(([id, { vmId }]) => vmId === target && this.#isAlive(id)))
      return fail("MethodDisabled");
    if (method === "ExportVm")
      return this.guest(target).isRunning
        ? fail("InvalidPowerState")
        : reply(`<returnval type="HttpNfcLease">${this.#export(target)}</returnval>`);
    if (method === "PowerOnVM_Task" && (this.guest(target).reservationMhz ?? 0) > MAX_RESERVATION_MHZ)
      return fail("InsufficientCpuResources");
    if (method === "ReconfigVM_Task" && this.guest(target).isRunning) return fail("InvalidPowerState");
    if (method === "ReconfigVM_Task" && body.includes("<cpuAllocation>"))
      this.guest(target).reservationMhz = Number(/<reservation>(\d+)/.exec(body)?.[1]);
    if (method === "CloneVM_Task" || method === "CreateVM_Task") {
      const name = /<name>([^<]*)/.exec(body)![1]!;
      if (this.#newNames.has(name)) return fail("DuplicateName");
      this.#newNames.add(name);
    }
    // The simulator has no guest to reboot.
    if (method === "RebootGuest") return reply();
    if (method === "ShutdownGuest") {
      const guest = this.guest(target);
      if (guest.hasTools === false) return fail("ToolsUnavailable");
      const halt = async (): Promise<void> => {
        guest.disks[0]!.write("written during the shutdown");
        guest.isRunning = false;
        await forward();
      };
      if (guest.ignoresShutdown !== true) setTimeout(() => void halt().catch(() => {}), SHUTDOWN_MS);
      return reply();
    }
    const upstream = await forward();
    const [session] = upstream.headers.getSetCookie();
    if (method === "Login" && session !== undefined) this.sessions.add(session.split(";")[0]!);
    if (method === "Logout") this.sessions.delete(cookie);
    if (method.startsWith("Power")) this.guest(target).isRunning = method === "PowerOnVM_Task";
    if (method === "PowerOnVM_Task") this.guest(target).contentId++;
    const text = (await upstream.text()).replaceAll(/<obj type="VirtualMachine">([^<]*).*?<\/objects>/gs, (vm, id: string) =>
      this.#rewriteVm(vm, id),
    );
    if (this.losesResponse(method)) return void response.destroy();
    response.writeHead(upstream.status, session === undefined ? {} : { "set-cookie": session }).end(this.rewrite(text));
  }

  #rewriteVm(xml: string, id: string): string {
    const { hasSnapshot, hasTools, contentId, isRunning, isNew } = this.guest(id);
    const name = /<fileName>\[.*?\] ([^/]*)\/disk1/.exec(xml)?.[1];
    if (name !== undefined) this.#idByName.set(name, id);
    const toDisk = (device: string, unit: number): string =>
      device
        .replace(/<key>\d+/, `<key>${2_000 + unit}`)
        .replace(/<unitNumber>\d+/, `<unitNumber>${unit}`)
        .replace(/<capacityInKB>\d+/, `<capacityInKB>${DISK_BYTES / 1_024}`)
        .replace("disk1.vmdk", `disk ${unit}${hasSnapshot ? "-000001" : ""}.vmdk`)
        .replace(
          "</backing>",
          `<contentId>${contentId}</contentId>${hasSnapshot ? "<parent><fileName>base</fileName></parent>" : ""}</backing>`,
        );
    return xml
      .replace(/<device [^>]*"VirtualDisk">.*?<\/device>/s, (device) => (isNew ? device : toDisk(device, 1) + toDisk(device, 0)))
      .replace("</objects>", isRunning ? `<propSet><name>guest.net</name><val>${GUEST_NICS}</val></propSet>$&` : "$&")
      .replaceAll(/>powered(?:On|Off)</g, isRunning ? ">poweredOn<" : ">poweredOff<")
      .replace("guestToolsNotRunning", isRunning && hasTools !== false ? "guestToolsRunning" : "$&");
  }

  #export(vmId: string): string {
    const raw = join(this.#dir, "disk.raw");
    const vmdk = join(this.#dir, "disk.vmdk");
    const streams = this.guest(vmId).disks.map((disk) => {
      writeFileSync(raw, disk);
      execFileSync("qemu-img", ["convert", "-f", "raw", "-O", "vmdk", "-o", "subformat=streamOptimized", raw, vmdk]);
      // A host does not invent a new content ID for each export. A short one also leaves some bytes behind the descriptor.
      return Buffer.from(
        readFileSync(vmdk, "latin1").replace(/\nCID=\w+\n([^\0]*)\0[^]{16}/, (all, rest) => `\nCID=1\n${rest}`.padEnd(all.length, "\0")),
        "latin1",
      );
    });
    const id = randomUUID();
    this.leases.set(id, { vmId, streams, renewedMs: performance.now(), isOpen: true });
    return id;
  }

  #isAlive(id: string): boolean {
    const lease = this.leases.get(id);
    return lease?.isOpen === true && performance.now() - lease.renewedMs < LEASE_TIMEOUT_MS;
  }

  #callLease(method: string, id: string): string {
    const lease = this.leases.get(id)!;
    const key = (unit: number): string => `<key>/${lease.vmId}/ParaVirtualSCSIController0:${unit}</key>`;
    if (method === "HttpNfcLeaseProgress") lease.renewedMs = performance.now();
    if (method === "HttpNfcLeaseComplete" || method === "HttpNfcLeaseAbort") lease.isOpen = false;
    if (method === "HttpNfcLeaseGetManifest")
      return lease.streams
        .map((data, unit) => `<returnval>${key(unit)}<sha1>${createHash("sha1").update(data).digest("hex")}</sha1></returnval>`)
        .join("");
    if (method !== "RetrievePropertiesEx") return "";
    const { address, thumbprint } = this.#exporter;
    const urls = [1, 0].map(
      (unit) =>
        `<deviceUrl>${key(unit)}<url>https://${address}/nfc/${id}/${unit}.vmdk</url><sslThumbprint>${thumbprint}</sslThumbprint><disk>true</disk></deviceUrl>`,
    );
    const info = `<propSet><name>info</name><val>${urls.join("")}<leaseTimeout>${LEASE_TIMEOUT_MS / 1_000}</leaseTimeout></val></propSet>`;
    return `<returnval><objects><obj type="HttpNfcLease">${id}</obj><propSet><name>state</name><val>ready</val></propSet>${info}</objects></returnval>`;
  }

  async #serveDisk(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = "", url = "", headers } = request;
    this.calls.push(method);
    const refuse = (status: number): void => void response.writeHead(status).end("<html>error</html>");
    if (this.isBusy(method)) return refuse(503);
    const { pathname, searchParams } = new URL(url, "https://host");
    const [, service, owner = "", file = ""] = decodeURIComponent(pathname).split("/");
    if (service === "nfc") {
      if (!this.#isAlive(owner)) return refuse(404);
      const { streams, vmId } = this.leases.get(owner)!;
      const data = Buffer.from(streams[Number.parseInt(file)]!);
      if (this.corruptsExports) data.fill(1, data.length - 70_000, data.length - 69_000);
      return await this.#stream(response, data, vmId, () => this.#isAlive(owner));
    }
    if (!this.sessions.has(headers.cookie ?? "")) return refuse(401);
    if (method === "PUT") {
      const body = await buffer(request);
      this.uploads.set(`${owner}/${file}`, body);
      const { status } = await fetch(`http://${this.#simulator.address}${url}`, {
        method,
        body,
        headers: { cookie: headers.cookie ?? "" },
      });
      return void response.writeHead(status).end();
    }
    const [, unit, suffix] = /^disk (\d)(.*)\.vmdk$/.exec(file) ?? [];
    const vmId = this.#idByName.get(owner);
    if (!this.servesFiles || vmId === undefined || unit === undefined || searchParams.get("dcPath") !== this.datacenter) return refuse(404);
    const { disks, isRunning, hasSnapshot } = this.guest(vmId);
    if (suffix === "")
      return void response.end(`parentCID=ffffffff\ncreateType="vmfs"\nRW ${DISK_BYTES / 512} VMFS "disk ${unit}-flat.vmdk"\n`);
    if (suffix !== "-flat") return refuse(404);
    if (isRunning) return refuse(500);
    await this.#stream(response, hasSnapshot ? Buffer.alloc(DISK_BYTES, "stale") : disks[Number(unit)]!, vmId, () => true);
  }

  async #stream(response: ServerResponse, data: Buffer, vmId: string, isAlive: () => boolean): Promise<void> {
    const half = Math.floor(data.length / 2);
    await new Promise((resolve) => response.write(data.subarray(0, half), resolve));
    await this.onHalfway(response, vmId);
    if (!isAlive()) response.destroy();
    else if (!response.writableEnded) response.end(data.subarray(half));
  }
}
