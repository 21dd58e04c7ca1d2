/** What resources cost under the `price.*` settings (docs/design/clouds.md). Pure. */
import type { Settings } from "../settings.ts";
import { HOURS_PER_MONTH, type Micros, toMicros } from "./money.ts";
import { PRICE_SETTING_RULES } from "./settings.ts";

export interface Rates {
  cpuHour: Micros;
  memoryGibHour: Micros;
  storageGibMonth: Micros;
  poolGibMonth: [pool: string, rate: Micros][];
  addressHour: Micros;
}

/** What something holds at one time. */
export interface Allocation {
  /** Only while it is running. In a cloud, the instance's price replaces the rates for CPU and memory. */
  vm?: { cpus: number; memoryMib: number; cloudCostPerHour?: Micros };
  storage?: { pool: string; bytes: number };
  address?: true;
}

export function getRates(settings: Partial<Settings> = {}): Rates {
  const pools = [...(settings["price.poolGibMonth"] ?? "").matchAll(/([\w.-]+)=([\d.]+)/g)];
  return {
    cpuHour: toMicros(settings["price.cpuHour"] ?? 0),
    memoryGibHour: toMicros(settings["price.memoryGibHour"] ?? 0),
    storageGibMonth: toMicros(settings["price.storageGibMonth"] ?? 0),
    poolGibMonth: pools.map(([, pool = "", rate]) => [pool, toMicros(Number(rate))]),
    addressHour: toMicros(settings["price.addressHour"] ?? 0),
  };
}

export function getCurrency(settings: Partial<Settings> = {}): string {
  return settings["price.currency"] ?? PRICE_SETTING_RULES["price.currency"].initial;
}

/** In micros, but not rounded, because an hour of a small disk can cost less than one. */
export function computeHourlyCost({ vm, storage, address }: Allocation, rates: Rates): number {
  const compute = vm === undefined ? 0 : (vm.cloudCostPerHour ?? vm.cpus * rates.cpuHour + (vm.memoryMib / 1024) * rates.memoryGibHour);
  const gibMonth = rates.poolGibMonth.find(([pool]) => pool === storage?.pool)?.[1] ?? rates.storageGibMonth;
  return compute + (((storage?.bytes ?? 0) / 2 ** 30) * gibMonth) / HOURS_PER_MONTH + (address === true ? rates.addressHour : 0);
}
