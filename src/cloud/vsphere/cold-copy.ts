/** Reads the disks of a stopped VM, and proves that it stayed stopped (docs/design/import.md). */
import { notFound, precondition, unavailable } from "../../base/errors.ts";
import { isBarred } from "./bar.ts";
import { type Download, exportDisk, findFlatFile } from "./download.ts";
import { listDisks } from "./hardware.ts";
import { backOff, retry } from "./retry.ts";
import type { Element, Ref, SoapSession } from "./soap.ts";

const PATHS = ["config", "runtime.powerState", "runtime.bootTime", "runtime.host", "runtime.connectionState"];
const WATCH_PERIOD_MS = 5_000;

export class ColdCopy {
  readonly #session: SoapSession;
  readonly #vm: Ref;
  /** As they were at the start. */
  readonly #properties: Element;

  /** @throws RoostError `precondition` unless the VM is powered off */
  static async start(session: SoapSession, vm: Ref): Promise<ColdCopy> {
    const copy = new ColdCopy(session, vm, await readProperties(session, vm));
    copy.#compare(copy.#properties);
    return copy;
  }

  private constructor(session: SoapSession, vm: Ref, properties: Element) {
    this.#session = session;
    this.#vm = vm;
    this.#properties = properties;
  }

  /** `verify` fails if this has changed. */
  get isBarred(): boolean {
    return isBarred(this.#properties.get("config", "cpuAllocation"));
  }

  /** The stream outlasts network failures and ended sessions. It throws instead of ending if its data cannot be trusted. */
  async openDisk(address: string): Promise<{ format: Download["format"]; sizeBytes: number; stream: AsyncGenerator<Buffer> }> {
    const disks = listDisks(this.#properties.get("config"));
    const disk = disks.find((one) => one.address === address);
    if (disk === undefined) throw notFound("disk", address);
    const flat = await retry(this.#session.signal, () => findFlatFile(this.#session, this.#properties.get("runtime.host").ref, disk));
    const download = flat ?? exportDisk(this.#session, this.#vm, disk, disks);
    return { format: download.format, sizeBytes: disk.sizeBytes, stream: this.#read(download) };
  }

  /** @throws RoostError `precondition` if the VM is not as it was at the start */
  async verify(): Promise<void> {
    this.#compare(await readProperties(this.#session, this.#vm));
  }

  #compare(properties: Element): void {
    const isOff = properties.text("runtime.powerState") === "poweredOff";
    if (isOff && computeStamp(properties) === computeStamp(this.#properties)) return;
    throw precondition(
      "original-powered-on",
      `the original VM was powered on${isOff ? " or changed" : ""} during the import, so the copy would be invalid`,
      "make sure that nobody starts the original, then import it again",
    );
  }

  async *#read(download: Download): AsyncGenerator<Buffer> {
    for (let offset = 0, failures = 0, checkedMs = performance.now(); ;) {
      await this.verify();
      try {
        for await (const chunk of download.read(offset)) {
          yield chunk;
          offset += chunk.length;
          failures = 0;
          if (performance.now() - checkedMs < WATCH_PERIOD_MS) continue;
          // This also keeps the session alive.
          await this.verify();
          checkedMs = performance.now();
        }
        break;
      } catch (error) {
        await backOff(error, failures++, this.#session.signal);
      }
    }
    await this.verify();
  }
}

function readProperties(session: SoapSession, vm: Ref): Promise<Element> {
  return retry(session.signal, async () => {
    const properties = await session.read(vm, PATHS);
    // vCenter keeps reporting the last power state that it knows.
    if (properties.text("runtime.connectionState") !== "connected")
      throw unavailable("vsphere-failed", "vSphere has lost contact with the original VM");
    return properties;
  });
}

/** A disk's content ID changes with the first write after it is opened, so it reveals even a run between two checks. */
export function listDiskContents(config: Element): string[][] {
  return listDisks(config).map(({ address, device }) => [address, device.text("backing", "fileName"), device.text("backing", "contentId")]);
}

function computeStamp(properties: Element): string {
  const config = properties.get("config");
  const disks = listDiskContents(config);
  return JSON.stringify([config.text("uuid"), isBarred(config.get("cpuAllocation")), properties.text("runtime.bootTime"), disks]);
}
