/** The Raft and HA simulations with many more seeds than CI has time for. */
process.env["ROOST_SEEDS"] ??= "1000";
await import("./replica/simulation.test.ts");
await import("./ha/simulation.test.ts");
