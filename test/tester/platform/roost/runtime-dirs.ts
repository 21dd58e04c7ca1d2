/** The simulated file systems have no links. */
import type { Socket } from "node:net";
import type * as real from "../../../../src/base/files/runtime-dirs.ts";
import { mkdtempDisposable, rm } from "../node/fs-promises.ts";
import { connect } from "../node/net.ts";

export const connectSocket: typeof real.connectSocket = (path) => connect(path) as Socket;
export const removeTree: typeof real.removeTree = (path) => rm(path, { recursive: true, force: true });
export const createTempDir: typeof real.createTempDir = mkdtempDisposable;
