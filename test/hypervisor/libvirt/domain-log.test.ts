/** The lines are from the logs of QEMU 7.2 under libvirt 9.0. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import t from "tap";
import { parseDomainLog, readDomainEnd } from "../../../src/hypervisor/libvirt/domain-log.ts";
import { domainName } from "../../../src/hypervisor/libvirt/domain-mark.ts";
import { DOMAIN_ENDS } from "../../../src/hypervisor/libvirt/stop-reason.ts";

const START = "2027-01-06 06:45:14.062+0000: starting up libvirt version: 9.0.0";
const press = (seconds: number): string => `324@${seconds}.512891:qemu_system_powerdown_request `;
const enter = (from: string, to: string): string => `324@1000.624903:runstate_set current_run_state 9 (${from}) new_state 11 (${to})`;
const signal = (sender: string): string =>
  `2027-01-06T06:46:31.626069Z qemu-system-x86_64: terminating on signal 15 from pid 16 (${sender})`;
const end = (reason: string): string => `2027-01-06 06:46:31.867+0000: shutting down, reason=${reason}`;
const POWER_OFF = ["324@1000.624796:qemu_system_shutdown_request reason=6", enter("running", "shutdown")];
const REBOOT = [press(999), ...POWER_OFF, enter("shutdown", "prelaunch"), enter("prelaunch", "running")];
const BY_LIBVIRT = signal("/usr/sbin/libvirtd");

const CASES: [what: string, lines: string[], expected: keyof typeof DOMAIN_ENDS | null][] = [
  ["the guest powers off", [...POWER_OFF, BY_LIBVIRT, end("shutdown")], "poweredOff"],
  ["it does so after a requested reboot", [...REBOOT, ...POWER_OFF, BY_LIBVIRT, end("shutdown")], "poweredOff"],
  ["it does so long after an ignored button", [press(699), ...POWER_OFF, end("shutdown")], "poweredOff"],
  ["it obeys the host's button", [press(990), ...POWER_OFF, BY_LIBVIRT, end("shutdown")], "buttonPressed"],
  ["SIGTERM", [signal("<unknown process>"), enter("running", "shutdown"), end("shutdown")], "terminated"],
  ["SIGTERM while libvirtd is down", [signal(""), enter("running", "shutdown")], "terminated"],
  ["SIGKILL after a reboot", [...REBOOT, end("crashed")], "exited"],
  ["virsh destroy", [BY_LIBVIRT, enter("running", "shutdown"), end("destroyed")], "destroyed"],
  ["a panic", [enter("running", "guest-panicked"), end("crashed"), BY_LIBVIRT], "panicked"],
  ["a power cut", REBOOT, null],
  ["a power cut after an earlier run", [...POWER_OFF, end("shutdown"), START], null],
  ["without a trace, the guest powers off", [BY_LIBVIRT, end("shutdown")], "poweredOff"],
  ["without a trace, SIGTERM", [signal("kill"), end("shutdown")], "terminated"],
];

const toLog = (lines: string[]): string => `${[START, ...lines].join("\n")}\n`;

t.test("the log tells why a domain has ended", async (t) => {
  for (const [what, lines, expected] of CASES)
    t.same(parseDomainLog(toLog(lines), { isOfThisBoot: true }), expected && DOMAIN_ENDS[expected], what);
});

t.test("a power-off before the host's reboot may have been the host's request", async (t) => {
  t.same(parseDomainLog(toLog([BY_LIBVIRT, end("shutdown")]), { isOfThisBoot: false }), null);
  t.same(parseDomainLog(toLog([...POWER_OFF, end("shutdown")]), { isOfThisBoot: false }), null);
});

t.test("only the log of the domain's own generation counts", async (t) => {
  const dir = t.testdir();
  const ref = { vmId: "11111111-2222-4333-8444-0000000000d1", generation: 1 };
  writeFileSync(join(dir, `${domainName(ref, "web")}.log`), toLog(["noise\n".repeat(20_000), ...POWER_OFF]));
  t.same(await readDomainEnd(ref, dir), DOMAIN_ENDS.poweredOff);
  t.same(await readDomainEnd({ ...ref, generation: 11 }, dir), null);
  t.same(await readDomainEnd(ref, join(dir, "absent")), null);
});
