/**
 * Checks whether domains can be started here (`Driver.check`). It uses a dedicated connection: on the driver's, a probe would queue behind
 * starts in progress, and a busy daemon would look dead.
 */
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { access, constants as fsConstants } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { asRoostError } from "../../base/errors.ts";
import { ANY_ERRNO, ignore } from "../../base/failures.ts";
import { withTimeout } from "../../base/async/timeout.ts";
import type { NotReadyReason } from "../../model/node/node.ts";
import type { LibvirtClientOptions } from "./rpc/client.ts";
import { Connection } from "./rpc/connection.ts";
import type { LibvirtDriverContext } from "./context.ts";
import { buildDomainXml } from "./xml/domain.ts";
import { LibvirtFailure } from "./rpc/errors.ts";
import { constants } from "./rpc/protocol.gen.ts";
import { createTempDir } from "../../base/files/runtime-dirs.ts";

/** Timeout of one probe. A healthy daemon responds in milliseconds, even while starting domains. */
const PROBE_TIMEOUT_MS = 2_000;
/** Time limit for starting an empty domain, on a host with a slow disk and many other starts. */
const START_TIMEOUT_MS = 120_000;
const TEST_MEMORY_MIB = 16;
/** Longest message of libvirt's that is passed on. */
const MAX_REASON_LENGTH = 160;

const UNRESPONSIVE: NotReadyReason = { why: "libvirtd is not responding", blind: true };

export class HealthChecker {
  private readonly options: LibvirtClientOptions;
  private readonly context: Pick<LibvirtDriverContext, "emulatorPath" | "arch" | "acceleration">;
  private connection: Connection | null = null;
  private closed = false;

  constructor(options: LibvirtClientOptions, context: HealthChecker["context"]) {
    this.options = options;
    this.context = context;
  }

  async check(how: "ask" | "start"): Promise<NotReadyReason | null> {
    let connection: Connection;
    try {
      connection = await this.probe();
    } catch (error) {
      await this.disconnect();
      const { fault, message } = asRoostError(error);
      return fault.kind === "denied" ? { why: message, blind: true } : UNRESPONSIVE;
    }
    const { emulatorPath } = this.context;
    const hasEmulator = await access(emulatorPath, fsConstants.X_OK).then(() => true, ignore(ANY_ERRNO, false));
    if (!hasEmulator && this.options.uri.startsWith("qemu")) return { why: `QEMU is missing: ${emulatorPath}`, blind: false };
    if (how === "ask") return null;
    try {
      await this.startEmpty(connection);
      return null;
    } catch (error) {
      const { message, cause } = asRoostError(error);
      // libvirt's own message, without the name of the call.
      const detail = (cause instanceof LibvirtFailure ? cause.message : message).replace(/[\s:]+$/, "");
      return { why: `cannot start VMs: ${detail}`.slice(0, MAX_REASON_LENGTH), blind: false };
    }
  }

  async close(): Promise<void> {
    this.closed = true;
    await this.disconnect();
  }

  private async disconnect(): Promise<void> {
    const { connection } = this;
    this.connection = null;
    await connection?.close();
  }

  private async probe(): Promise<Connection> {
    const request = (async () => {
      const connection = this.connection?.isOpen === true ? this.connection : await this.open();
      await connection.call("CONNECT_GET_LIB_VERSION", null, { timeoutMs: PROBE_TIMEOUT_MS });
      return connection;
    })();
    return await withTimeout(request, PROBE_TIMEOUT_MS, "querying libvirt");
  }

  private async open(): Promise<Connection> {
    const { socketPaths, uri, callTimeoutMs, keepalive } = this.options;
    const socketPath = socketPaths.find((path) => existsSync(path)) ?? socketPaths[0] ?? "";
    const connection = await Connection.open({ socketPath, uri, callTimeoutMs, keepalive }, PROBE_TIMEOUT_MS);
    // A connection may open after its caller gave up, when another one is already in use.
    await this.connection?.close();
    this.connection = connection;
    if (this.closed) await this.disconnect();
    return connection;
  }

  /** The test domain is paused, has no disks or NICs, and dies with the connection. Its mark names no cluster, so no agent touches it. */
  private async startEmpty(connection: Connection): Promise<void> {
    const { emulatorPath, arch } = this.context;
    const { kvm } = await this.context.acceleration();
    await using dir = await createTempDir(join(tmpdir(), "roost-trial-"));
    const spec = {
      vmId: randomUUID(),
      generation: 0,
      clusterId: "trial",
      name: "trial",
      cpus: 1,
      memoryMib: TEST_MEMORY_MIB,
      boot: null,
      disks: [],
      nics: [],
      serialLogPath: join(dir.path, "serial.log"),
    };
    const xml = buildDomainXml(spec, { kvm, emulatorPath, arch });
    const flags = constants.VIR_DOMAIN_START_PAUSED | constants.VIR_DOMAIN_START_AUTODESTROY;
    const { dom } = await connection.call("DOMAIN_CREATE_XML", { xml_desc: xml, flags }, { timeoutMs: START_TIMEOUT_MS });
    await connection.call("DOMAIN_DESTROY", { dom }, { timeoutMs: START_TIMEOUT_MS });
  }
}
