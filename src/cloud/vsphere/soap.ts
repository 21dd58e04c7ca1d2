/** A session with the vSphere Web Services API (vim25). The arguments of a method must be in the order of its WSDL. */
import { XMLParser } from "fast-xml-parser";
import { sleep } from "../../base/async/timeout.ts";
import { deferAsync } from "../../base/defer.ts";
import { denied, exhausted, invalid, precondition, type RoostError, unavailable } from "../../base/errors.ts";
import { ANY_ERROR, ignore, ignoring, isExpected, settled } from "../../base/failures.ts";
import { sanitize } from "../../base/text/sanitize.ts";
import type { CloudSpec } from "../../model/cloud/cloud.ts";
import { readText, sendRequest } from "./https.ts";

/** Only for the first call. A server omits whatever is newer than the version in a request, so later calls use its own. */
const BASE_VERSION = "6.0";
const PAGE_SIZE = 200;
const MAX_OBJECTS = 50_000;
const TASK_POLL_MS = 250;
const TASK_TIMEOUT_MS = 3_600_000;
const LOGOUT_TIMEOUT_MS = 2_000;
/** By default, ESXi locks an account for 15 minutes after five failed logins, and vCenter after five in three minutes. */
const LOGIN_BACKOFF_MS = 15 * 60_000;
/** Another attempt may succeed. A lease ends with its session, and that of an earlier attempt blocks a new one until it expires. */
const TRANSIENT_FAULTS = ["Timedout", "TaskInProgress", "MethodDisabled", "FileLocked", "ConcurrentAccess"];

/** The code of the error for an object that the server does not have. One that the user may not see gives another. */
export const GONE = "vsphere-object-gone";

const parser = new XMLParser({
  ignoreAttributes: false,
  parseTagValue: false,
  htmlEntities: true,
  transformTagName: (name) => name.replace(/^.*:/, ""),
  // A reference has both `type` and `xsi:type`.
  transformAttributeName: (name) => (name.endsWith(":type") ? "@class" : name),
});

/** An element of a response. Whatever is missing reads as empty, and text is safe to print. */
export class Element {
  readonly #value: unknown;

  constructor(value: unknown) {
    this.#value = value;
  }

  list(name: string): Element[] {
    const children: unknown = typeof this.#value === "object" ? (this.#value as Record<string, unknown>)[name] : undefined;
    return [children ?? []].flat().map((child) => new Element(child));
  }

  get(...path: string[]): Element {
    return path.reduce<Element>((parent, name) => parent.list(name)[0] ?? new Element(undefined), this);
  }

  has(...path: string[]): boolean {
    return this.get(...path).#value !== undefined;
  }

  text(...path: string[]): string {
    return sanitize(this.rawText(...path).slice(0, 4_096));
  }

  /** Only to send it back. */
  rawText(...path: string[]): string {
    const element = this.get(...path);
    const value = typeof element.#value === "object" ? element.get("#text").#value : element.#value;
    return typeof value === "string" ? value : "";
  }

  number(...path: string[]): number {
    const value = Number(this.text(...path));
    return Number.isSafeInteger(value) ? value : 0;
  }

  /** Every text in it, with its path from `path` on. */
  flatten(path: string): [path: string, text: string][] {
    if (typeof this.#value !== "object" || this.has("#text")) return [[path, this.text()]];
    return this.names.flatMap((name) => this.list(name).flatMap((child) => child.flatten(path === "" ? name : `${path}.${name}`)));
  }

  /** Turns a list of pairs into an element with one child for each. */
  index(list: string, key: string, value: string): Element {
    return new Element(Object.fromEntries(this.list(list).map((pair) => [pair.text(key), pair.get(value).#value])));
  }

  /** To send it back. @param changes replace the children of these names */
  format(name: string, changes: Readonly<Record<string, number>> = {}): string {
    if (this.has("@_type")) return formatArgument(name, this.ref);
    const children = this.names.flatMap((child) =>
      Object.hasOwn(changes, child) ? formatArgument(child, changes[child]!) : this.list(child).map((one) => one.format(child)),
    );
    return formatElement(name, [escapeXml(this.rawText()), ...children], escapeXml(this.className) || undefined);
  }

  /** The names of its children. */
  get names(): string[] {
    return Object.keys(typeof this.#value === "object" ? (this.#value ?? {}) : {}).filter((name) => !/^[@#]/.test(name));
  }

  /** Its `xsi:type`, such as `VirtualDisk`. */
  get className(): string {
    return this.text("@class");
  }

  get ref(): Ref {
    return { type: this.text("@_type"), id: this.text() };
  }
}

/** A managed object reference. */
export interface Ref {
  type: string;
  id: string;
}

export interface ManagedObject {
  ref: Ref;
  /** Has a child for each property path that was asked for. */
  properties: Element;
}

const escapeXml = (text: string): string => text.replaceAll(/[<>&"]/g, (character) => `&#${character.charCodeAt(0)};`);

export function formatArgument(name: string, value: string | number | Ref): string {
  const attribute = typeof value === "object" ? ` type="${escapeXml(value.type)}"` : "";
  return `<${name}${attribute}>${escapeXml(typeof value === "object" ? value.id : String(value))}</${name}>`;
}

/** @param type its `xsi:type`, if that is not the one that the WSDL declares */
export function formatElement(name: string, children: readonly string[], type?: string): string {
  return `<${name}${type === undefined ? "" : ` xsi:type="${type}"`}>${children.join("")}</${name}>`;
}

/** In the order of the keys. Undefined values are left out. */
export function formatArguments(values: Record<string, string | number | boolean | Ref | undefined>): string {
  const entries = Object.entries(values).flatMap(([name, value]) => (value === undefined ? [] : [[name, value] as const]));
  return entries.map(([name, value]) => formatArgument(name, typeof value === "boolean" ? String(value) : value)).join("");
}

/** The entries of a VM's `extraConfig`. An empty value deletes one. */
export function formatOptions(options: Record<string, string>): string {
  const format = ([key, value]: [string, string]): string =>
    formatArgument("key", key) + formatElement("value", [escapeXml(value)], "xsd:string");
  return Object.entries(options)
    .map((entry) => formatElement("extraConfig", [format(entry)], "OptionValue"))
    .join("");
}

/** It logs in on first use. */
export class SoapSession {
  readonly cloud: CloudSpec;
  readonly signal: AbortSignal;
  cookie = "";
  #service = new Element(undefined);
  #login: Promise<void> | null = null;
  #retryAtMs = Infinity;

  /** @param cloud its secret must be decrypted */
  constructor(cloud: CloudSpec, signal: AbortSignal) {
    this.cloud = cloud;
    this.signal = signal;
  }

  get product(): string {
    return this.#service.text("about", "fullName");
  }

  get isVcenter(): boolean {
    return this.#service.text("about", "apiType") === "VirtualCenter";
  }

  /** One of the server's singletons, such as `fileManager`. */
  async getService(name: string): Promise<Ref> {
    await this.logIn();
    return this.#service.get(name).ref;
  }

  /** Does nothing if it is logged in. A rejected password is not tried again for a while. */
  logIn(): Promise<void> {
    if (this.#login !== null && performance.now() < this.#retryAtMs) return this.#login;
    this.#retryAtMs = Infinity;
    return (this.#login = this.#logIn().catch((error: unknown) => {
      this.#retryAtMs = isExpected(error, "vsphere-login-rejected") ? performance.now() + LOGIN_BACKOFF_MS : 0;
      throw error;
    }));
  }

  async #logIn(): Promise<void> {
    const { signal, cloud } = this;
    this.cookie = "";
    const service = await this.#send("RetrieveServiceContent", { type: "ServiceInstance", id: "ServiceInstance" }, "", signal);
    this.#service = service?.get("returnval") ?? this.#service;
    const credentials = formatArguments({ userName: cloud.username, password: cloud.secret });
    await this.#send("Login", this.#service.get("sessionManager").ref, credentials, signal);
  }

  /** A server allows only so many sessions. Never throws. */
  async logOut(): Promise<void> {
    if (this.cookie !== "") await this.cleanUp("Logout", this.#service.get("sessionManager").ref);
  }

  /** Calls a method even if the session's signal has aborted, and ignores its failure. */
  async cleanUp(method: string, target: Ref): Promise<void> {
    await settled(this.#send(method, target, "", AbortSignal.timeout(LOGOUT_TIMEOUT_MS)));
  }

  /** Returns the response, whose children `returnval` are the result. If the session has ended, it logs in again. */
  async call(method: string, target: Ref, args = ""): Promise<Element> {
    const login = this.logIn();
    await login;
    const response = await this.#send(method, target, args, this.signal);
    if (response !== null) return response;
    // Unless a concurrent call has already noticed.
    if (this.#login === login) this.#login = null;
    await this.logIn();
    const retried = await this.#send(method, target, args, this.signal);
    if (retried === null) throw unavailable("session-closed", `the session with ${this.cloud.endpoint} has ended`);
    return retried;
  }

  /** Null if the server does not know the session. */
  async #send(method: string, target: Ref, args: string, signal: AbortSignal): Promise<Element | null> {
    const { endpoint: address, fingerprint = "" } = this.cloud;
    const url = URL.parse(`https://${address}/sdk`);
    if (url === null) throw invalid("endpoint", "expected HOST or HOST:PORT");
    const namespaces =
      'xmlns="http://schemas.xmlsoap.org/soap/envelope/" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xmlns:xsd="http://www.w3.org/2001/XMLSchema"';
    const body = `<Envelope ${namespaces}><Body><${method} xmlns="urn:vim25">${formatArgument("_this", target)}${args}</${method}></Body></Envelope>`;
    const version = /^[\d.]+$/.exec(this.#service.text("about", "apiVersion"))?.[0] ?? BASE_VERSION;
    const headers = { "content-type": "text/xml; charset=utf-8", soapaction: `urn:vim25/${version}`, cookie: this.cookie };
    const response = await sendRequest({ url, fingerprint, method: "POST", headers, body, signal });
    this.cookie = response.headers["set-cookie"]?.find((one) => one.startsWith("vmware_soap_session="))?.split(";")[0] ?? this.cookie;
    const content = parseXml(await readText(response, url, signal)).get("Envelope", "Body");
    const result = content.get(`${method}Response`);
    // The property collector reports this for each property, instead of failing.
    const propertyFault = result.get("returnval", "objects", "missingSet", "fault", "fault").className;
    if (propertyFault === "NotAuthenticated" || readFaultType(content.get("Fault")) === "NotAuthenticated") return null;
    if (result.has()) return result;
    if (content.has("Fault")) throw this.#explainFault(method, readFaultType(content.get("Fault")), content.text("Fault", "faultstring"));
    const hint = "check that it is ESXi or vCenter";
    throw unavailable("vsphere-invalid-response", `${address} sent an invalid response to ${method} (HTTP ${response.statusCode})`, hint);
  }

  #explainFault(method: string, type: string, message: string): RoostError {
    const { endpoint, name, username } = this.cloud;
    const reason = `${method} failed on ${endpoint}: ${message.replace(/\.$/, "") || type || "no reason was given"}`;
    if (type === "InvalidLogin") return denied("vsphere-login-rejected", `${endpoint} rejected the username or password of cloud ${name}`);
    if (method.startsWith("HttpNfcLease") || TRANSIENT_FAULTS.includes(type)) return unavailable("vsphere-failed", reason);
    if (type === "ManagedObjectNotFound") return precondition("vsphere-object-gone", reason);
    if (type === "FileNotFound") return precondition("vsphere-file-not-found", reason);
    // Another attempt has created it, and the next one will find it.
    if (type === "DuplicateName" || type === "FileAlreadyExists") return unavailable("vsphere-exists", reason);
    if (type === "NoDiskSpace" || type.startsWith("Insufficient")) return exhausted("cloud-full", reason);
    if (type === "NoPermission")
      return denied("vsphere-denied", reason, `give ${username} the privileges that \`roost docs vsphere\` lists`);
    const hint = type === "RestrictedVersion" ? "assign the host a license; the API of the free ESXi is read-only" : undefined;
    return precondition("vsphere-failed", reason, hint);
  }

  /** Calls a method that returns a task, and waits for the task's result. */
  async runTask(method: string, target: Ref, args = ""): Promise<Element> {
    const task = (await this.call(method, target, args)).get("returnval").ref;
    for (let waitedMs = 0; waitedMs < TASK_TIMEOUT_MS; waitedMs += TASK_POLL_MS) {
      // A task that has been forgotten says nothing about its target.
      const info = (await this.read(task, ["info"]).catch(ignore(GONE, null)))?.get("info");
      if (info === undefined) break;
      if (info.text("state") === "success") return info.get("result");
      if (info.text("state") === "error")
        throw this.#explainFault(method, info.get("error", "fault").className, info.text("error", "localizedMessage"));
      // Such as whether the VM was moved or copied. Only its owner knows the answer.
      const question = method === "PowerOnVM_Task" ? (await this.read(target, ["runtime.question"])).text("runtime.question", "text") : "";
      if (question !== "") throw precondition("vsphere-failed", `vSphere is asking a question: ${question}`, "answer it in vSphere");
      await sleep(TASK_POLL_MS, this.signal);
    }
    throw unavailable("vsphere-failed", `${this.cloud.endpoint} has not reported the result of ${method}`);
  }

  async read(target: Ref, paths: readonly string[]): Promise<Element> {
    const [found] = await this.#retrieve(target.type, paths, formatArgument("obj", target));
    if (found === undefined) throw unavailable("vsphere-invalid-response", `${this.cloud.endpoint} did not return the object ${target.id}`);
    return found.properties;
  }

  /** Lists all objects of a type. */
  async list(type: string, paths: readonly string[]): Promise<ManagedObject[]> {
    const args = `${formatArgument("container", await this.getService("rootFolder"))}<type>${type}</type><recursive>true</recursive>`;
    const view = (await this.call("CreateContainerView", await this.getService("viewManager"), args)).get("returnval").ref;
    const traversal = '<skip>true</skip><selectSet xsi:type="TraversalSpec"><type>ContainerView</type><path>view</path></selectSet>';
    // Otherwise a view lasts as long as its session.
    await using _ = deferAsync(() => this.cleanUp("DestroyView", view));
    return await this.#retrieve(type, paths, formatArgument("obj", view) + traversal);
  }

  async #retrieve(type: string, paths: readonly string[], objectSet: string): Promise<ManagedObject[]> {
    const collector = await this.getService("propertyCollector");
    const propSet = formatArgument("type", type) + paths.map((path) => formatArgument("pathSet", path)).join("");
    const spec = `<specSet><propSet>${propSet}</propSet><objectSet>${objectSet}</objectSet></specSet>`;
    let page = await this.call("RetrievePropertiesEx", collector, `${spec}<options><maxObjects>${PAGE_SIZE}</maxObjects></options>`);
    const found: ManagedObject[] = [];
    while (found.length < MAX_OBJECTS) {
      for (const object of page.get("returnval").list("objects"))
        found.push({ ref: object.get("obj").ref, properties: object.index("propSet", "name", "val") });
      const token = page.text("returnval", "token");
      if (token === "") return found;
      page = await this.call("ContinueRetrievePropertiesEx", collector, formatArgument("token", token));
    }
    throw precondition("vsphere-invalid-response", `${this.cloud.endpoint} has more than ${MAX_OBJECTS} objects of type ${type}`);
  }
}

/** The detail is named after the type, with or without `Fault` at its end. */
function readFaultType(fault: Element): string {
  const [name = ""] = fault.get("detail").names;
  return fault.get("detail", name).className || name.replace(/Fault$/, "");
}

function parseXml(text: string): Element {
  return new Element(/<!DOCTYPE/i.test(text) ? undefined : ignoring(ANY_ERROR, (): unknown => parser.parse(text, true)));
}
