/** A short run of the linearizability test, for CI. */
// @lane exclusive: needs a minimum number of operations per second
import { testLinearizability } from "./linearizable.ts";

await testLinearizability({ seconds: 8, nodes: 3 });
