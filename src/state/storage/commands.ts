/** Commands for volumes, images and pools. */
import { flag, object, optional, text } from "../../base/schema.ts";
import { command } from "../define-command.ts";

export const VOLUME_COMMANDS = {
  /** Imports an image from a path on this node, or from a URL, into a pool that it can reach. */
  "volume.import": command({
    volume: object({ id: text, pool: text, file: text, vdc: text, source: text, checksum: optional(text), image: optional(text) }),
    nodeId: text,
  }),
  /** Copies an image to another node's local pool. */
  "image.copy": command({ volumeId: text, name: text, nodeId: text }, { byLeader: true }),
  /** Deletes all copies of an image, or none. */
  "image.delete": command({ name: text }),
  /** `expired`: refused unless the volume is still in the trash and its time there is over. Since level 5. */
  "volume.delete": command({ volumeId: text, expired: optional(flag) }),
};

export const POOL_COMMANDS = {
  /** Lets a node use the pool's directory although its marker is missing, or belongs to a removed node or deleted pool. */
  "pool.take-over": command({ name: text, nodeId: text }),
};
