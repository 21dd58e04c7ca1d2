/** Linearizability under many faults. `npm run consistency` sets the variables. */
import { testLinearizability } from "./linearizable.ts";

await testLinearizability({ seconds: Number(process.env["ROOST_SECONDS"] ?? 20), nodes: Number(process.env["ROOST_NODES"] ?? 3) });
