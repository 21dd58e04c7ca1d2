/** A short run of the linearizability test, for CI. */
import { testLinearizability } from "./linearizable.ts";

await testLinearizability({ seconds: 8, nodes: 3 });
