import type { Node } from "../../src/model/node/node.ts";

/** What every level beyond that of the source does to a node's row. It counts, so a migration that is left out or repeated shows. */
export function migrateLabels(node: Node): Node {
  return { ...node, labels: { ...node.labels, migrations: String(Number(node.labels["migrations"] ?? 0) + 1) } };
}
