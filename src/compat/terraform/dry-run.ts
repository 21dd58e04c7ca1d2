/** Checks planned changes against the cluster. */
import { isDeepStrictEqual } from "node:util";
import { asRoostError, invalid, RoostError } from "../../base/errors.ts";
import { isReadMethod } from "../../base/rpc/method-rules.ts";
import { serviceDefinition } from "../../base/rpc/rpc.ts";
import type { Session } from "../../cli/client/session.ts";
import type { Values } from "../../model/resource-fields.ts";
import { findAttribute } from "./diagnostics.ts";
import { getName, type ResourceType, type Written } from "./resource-type.ts";
import { isContainer, isUnknown, someLeaf } from "./values.ts";

/** The dry run stopped at a step outside the cluster state, such as writing to a backup store. */
class Skipped extends Error {}

/** What an earlier change of the same plan can cause. */
const DEFERRABLE: ReadonlySet<string> = new Set(["invalid", "not-found", "exists", "precondition", "exhausted"]);

/**
 * A dry run starts from the current state, so it cannot see the other changes of the plan. Terraform plans a resource after those that it
 * refers to, which lets this class tell a mistake from a reference to something that the plan will create.
 */
export class DryRuns {
  /** For each resource with a planned change, the words by which others can refer to it. */
  readonly #pending = new Map<string, unknown[]>();
  readonly #newNames = new Set<string>();

  /** Each dry run alone would find the name free. @throws RoostError `invalid` */
  reserveName(type: ResourceType, config: Values): void {
    const name = getName(type, config);
    const vdc = config["vdc"] ?? null;
    if (isUnknown(name) || isUnknown(vdc)) return;
    const key = JSON.stringify([type.name, name, vdc]);
    const how = type.identifiedBy === undefined ? "is also named" : "is also for";
    if (this.#newNames.has(key)) throw invalid(type.identifiedBy ?? "name", `another ${type.name} in this plan ${how} ${String(name)}`);
    this.#newNames.add(key);
  }

  add(type: ResourceType, { name, labels }: Values): void {
    this.#pending.set(`${type.name} ${String(name)}`, [name, ...(type.name === "vm" && isContainer(labels) ? Object.values(labels) : [])]);
  }

  remove(type: ResourceType, { name }: Values): void {
    this.#pending.delete(`${type.name} ${String(name)}`);
  }

  /**
   * @param replaced the resource that will be destroyed first, but still holds its name and addresses
   * @returns `remote` is null if the result cannot be known before the apply
   */
  async run(
    session: Session,
    { type, config, replaced }: { type: ResourceType; config: Values; replaced?: Values | undefined },
    write: (session: Session) => Promise<Written>,
  ): Promise<{ remote: Values | null; warnings?: string[] }> {
    const words = new Set([...this.#pending.values()].flat());
    const isPending = (leaf: unknown): boolean => typeof leaf === "string" && leaf.split(/[^\w.-]+/).some((word) => words.has(word));
    const isReference = (name: string): boolean => name !== "name" && !(type.name === "vm" && name === "labels");
    const isOpen = (name: string): boolean => someLeaf(config[name], (leaf) => isUnknown(leaf) || (isReference(name) && isPending(leaf)));
    const hasUnknown = someLeaf(config, isUnknown);
    try {
      const written = await write(toDryRunSession(session));
      return hasUnknown ? { remote: null } : written;
    } catch (thrown) {
      if (thrown instanceof Skipped) return { remote: null };
      const { fault } = asRoostError(thrown);
      if (!DEFERRABLE.has(fault.kind) || (replaced === undefined && !Object.keys(config).some(isOpen))) throw thrown;
      const violations = (fault.kind === "invalid" ? fault.violations : []).filter(({ field }) => {
        const name = findAttribute(type.attributes, field);
        if (name === undefined || config[name] === null || isOpen(name)) return false;
        return replaced === undefined || !isContained(config[name], replaced[name]);
      });
      if (violations.length > 0 && !hasUnknown) throw new RoostError({ kind: "invalid", violations });
      // The dry run lacked the unknown values. Without its disks, for example, a VM's boot order is invalid.
      const warnings = violations.map(({ field, message }) => `${field}: ${message} (checked again when all values are known)`);
      return { remote: null, warnings };
    }
  }
}

/** True if the state already has every value that the configuration sets. */
function isContained(config: unknown, state: unknown): boolean {
  if (!isContainer(config) || !isContainer(state)) return config === null || isDeepStrictEqual(config, state);
  return Object.entries(config).every(([key, value]) => isContained(value, state[key]));
}

function toDryRunSession(session: Session): Session {
  const call: Session["call"] = async (service, method, request) => {
    if (isReadMethod(method)) return await session.call(service, method, request);
    const { path, requestSerialize, responseDeserialize } = serviceDefinition(`roost.v1.${service}`)[method]!;
    const { response } = await session.call("DryRunService", "DryRun", { method: path, request: requestSerialize(request) });
    if (response === undefined) throw new Skipped();
    return responseDeserialize(Buffer.from(response)) as never;
  };
  return { ...session, call, client: { ...session.client, call } };
}
