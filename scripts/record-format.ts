/**
 * Records the data that a binary of roost writes in test/fixtures/formats, from which all later versions must migrate. Needs root.
 *
 *   node scripts/record-format.ts BINARY [single|cluster]
 */
import { SAMPLE_KINDS } from "../test/support/releases/formats.ts";
import { recordSample } from "../test/support/releases/sample-data.ts";

const [binary, only] = process.argv.slice(2);
const kinds = SAMPLE_KINDS.filter((kind) => only === undefined || kind === only);
if (binary === undefined || kinds.length === 0) throw new Error("usage: node scripts/record-format.ts BINARY [single|cluster]");

for (const kind of kinds) console.log(`wrote ${await recordSample(binary, kind, console.log)}`);
