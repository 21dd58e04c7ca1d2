/** Stands in for the API until the first commit at the new level: it tells other nodes how far this one is, and users why they must wait. */
import { toGrpcStatus } from "../../../api/grpc-status.ts";
import { createUpgradeService, encodeSwitchState, type StatePart } from "../../../api/internal/upgrade.ts";
import { denied, type RoostError, unavailable } from "../../../base/errors.ts";
import type { CallInfo } from "../../../base/rpc/grpc-call.ts";
import type { GrpcServer } from "../../../base/rpc/grpc-server.ts";
import { serviceDefinition } from "../../../base/rpc/rpc.ts";
import { createServer, serve } from "../../../base/rpc/serve.ts";
import type { Identity } from "../../../cluster/joining/identity.ts";
import { snapshotTables } from "../../../cluster/persistence/digest.ts";
import { socketPath } from "../../../model/node/config.ts";
import { switchingError } from "../../../model/upgrade/release.ts";
import type { SwitchStatus } from "../../../model/upgrade/switch.ts";
import type { Position, State } from "../../../state/state.ts";
import { pinnedBinaryPath } from "../paths.ts";

const SERVICE = "roost.v1.InternalUpgradeService";

/** After this long, a node that has switched tells users that it needs the others. */
const FIRST_COMMIT_MS = 15_000;

export class SwitchListener implements AsyncDisposable {
  readonly #data: string;
  readonly #identity: Identity;
  readonly #servers: GrpcServer[] = [];
  #status: SwitchStatus = { switchId: "", generation: 0, phase: "stopped", report: null, reason: "" };
  /** Encoded once, because every node asks for it. */
  #parts: StatePart[] | null = null;
  #stuckAtMs = Infinity;
  #memberIds: readonly string[] = [];

  constructor(data: string, identity: Identity) {
    this.#data = data;
    this.#identity = identity;
  }

  get status(): SwitchStatus {
    return this.#status;
  }

  update(changes: Partial<SwitchStatus>): void {
    this.#status = { ...this.#status, ...changes };
    if (changes.phase === "switched") this.#stuckAtMs = performance.now() + FIRST_COMMIT_MS;
  }

  /** Lets other nodes download this state. */
  offer(state: State, position: Position): void {
    if (state.cluster === null) return;
    this.#parts ??= [...encodeSwitchState(state.cluster, position, snapshotTables(state))];
    this.update({ generation: state.cluster.generation });
  }

  /** @param memberIds the nodes that may ask */
  async open(memberIds: readonly string[]): Promise<void> {
    this.#memberIds = memberIds;
    if (this.#servers.length > 0) return;
    await this.#createServer().listenUnix(socketPath(this.#data));
    await this.#createServer().listenTls([this.#identity.apiListen], this.#identity.tls);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#parts = null;
    await Promise.all(this.#servers.splice(0).map((server) => server.close(0)));
  }

  #createServer(): GrpcServer {
    const adapter = { createContext: () => null, toStatus: (error: RoostError) => toGrpcStatus(error) };
    const server = createServer(adapter, { admit: (info) => this.#admit(info) });
    const methods = createUpgradeService<null>(
      () => this.#status,
      () => {
        if (this.#parts === null) throw switchingError();
        return this.#parts;
      },
    );
    serve(server, serviceDefinition(SERVICE), methods, adapter);
    this.#servers.push(server);
    return server;
  }

  #admit({ path, certificate }: CallInfo): null {
    if (!path.startsWith(`/${SERVICE}/`)) throw performance.now() > this.#stuckAtMs ? this.#awaitingQuorumError() : switchingError();
    if (this.#memberIds.some((id) => certificate?.name === `node:${id}`)) return null;
    throw denied("node-required", "only cluster nodes can call this method");
  }

  #awaitingQuorumError(): RoostError {
    return unavailable(
      "upgrade-awaiting-quorum",
      `the cluster is being upgraded: ${this.#identity.name} has switched to the new version, and is waiting for the other voters`,
      "try again in a few seconds; VMs keep running. If this lasts, start the other voters. If they have returned to the previous version, " +
        `return too, with \`roost upgrade ${pinnedBinaryPath(this.#data)}\` on ${this.#identity.name}`,
    );
  }
}
