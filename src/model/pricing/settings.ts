/** The rules of the `price.*` settings. */
import type { SettingRule } from "../setting-rule.ts";

function defineRate(about: string): SettingRule & { kind: "number" } {
  return { kind: "number", initial: 0, min: 0, max: 1_000_000, storedOnlyIfSet: true, about };
}

export const PRICE_SETTING_RULES = {
  "price.currency": {
    kind: "pattern",
    initial: "USD",
    pattern: /^[A-Z]{3}$/,
    expected: "a currency code of three capital letters, such as EUR",
    storedOnlyIfSet: true,
    about: "Currency of all rates and costs. Changing it converts nothing.",
  },
  "price.cpuHour": defineRate("Price of one vCPU per hour, while its VM is running on a host."),
  "price.memoryGibHour": defineRate("Price of 1 GiB of memory per hour, while its VM is running on a host."),
  "price.storageGibMonth": defineRate("Price of 1 GiB of provisioned storage per month (730 hours), including snapshots and the trash."),
  "price.poolGibMonth": {
    kind: "pattern",
    initial: "",
    pattern: /^(?:[\w.-]{1,63}=\d{1,7}(?:\.\d{1,6})?(?:[ ,]+|$)){0,64}$/,
    expected: 'pools with their prices, such as "ssd=0.12 archive=0.02", or "" for none',
    storedOnlyIfSet: true,
    about: "Prices that replace price.storageGibMonth in some pools, such as ssd=0.12 archive=0.02.",
  },
  "price.addressHour": defineRate("Price per hour of one IP address on a LAN, such as that of a floating IP or a load balancer."),
} satisfies Record<string, SettingRule>;
