/** The consoles of simulated guests. Such a guest prints everything that is typed, and shows nothing. */
import { appendFile } from "node:fs/promises";
import { Duplex } from "node:stream";
import { asRoostError } from "../base/errors.ts";
import type { Driver } from "./driver.ts";
import type { StoredDomain } from "./simulated-store.ts";

/** What the guest prints is added to its serial log, as by a hypervisor. */
export function echoLine(driver: Pick<Driver, "watch">, domain: StoredDomain): Duplex {
  const { serialLogPath } = domain;
  const line = new Duplex({
    read: () => {},
    write(typed: Buffer, _encoding, done) {
      line.push(typed);
      if (typeof serialLogPath !== "string") return done();
      appendFile(serialLogPath, typed).then(
        () => done(),
        (thrown: unknown) => done(asRoostError(thrown)),
      );
    },
  });
  return closeOnExit(driver, domain, line);
}

/** Greets as a VNC server does, and says nothing more. */
export function blankScreen(driver: Pick<Driver, "watch">, domain: StoredDomain): Duplex {
  const screen = new Duplex({ read: () => {}, write: (_bytes, _encoding, done) => done() });
  screen.push("RFB 003.008\n");
  return closeOnExit(driver, domain, screen);
}

function closeOnExit(driver: Pick<Driver, "watch">, { vmId }: StoredDomain, line: Duplex): Duplex {
  const unwatch = driver.watch((event) => {
    if (event.kind === "gone" && event.vmId === vmId) line.destroy();
  });
  return line.once("close", unwatch);
}
