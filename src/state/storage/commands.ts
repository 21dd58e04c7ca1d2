/** Commands for volumes, images and pools. */
import { flag, object, optional, text } from "../../base/schema.ts";
import { command } from "../define-command.ts";

export const VOLUME_COMMANDS = {
  /** Copies an image into a pool that this node reaches: the node's file at the path `source`, or what is at this address. */
  "volume.import": command({
    volume: object({ id: text, pool: text, file: text, vdc: text, source: text, checksum: optional(text), image: optional(text) }),
    nodeId: text,
  }),
  /** Copies an image to another node that has such a pool for itself. */
  "image.copy": command({ volumeId: text, name: text, nodeId: text }, { byLeader: true }),
  /** Deletes all copies of an image, or none. */
  "image.delete": command({ name: text }),
  /** `expired`: refused unless the volume is still in the trash and its time there is over. Since level 5. */
  "volume.delete": command({ volumeId: text, expired: optional(flag) }),
};

export const POOL_COMMANDS = {
  /** A node shall use the pool's directory as it is, although it has no marker, or that of a removed node or deleted pool. */
  "pool.take-over": command({ name: text, nodeId: text }),
};
