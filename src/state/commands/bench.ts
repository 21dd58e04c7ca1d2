/** The benchmark's writes. */
import { bytes, text } from "../../base/schema.ts";
import { command } from "./declaration.ts";

export const BENCH_COMMANDS = {
  /** roost.v1.BenchService: refused unless `bench.enabled`. */
  "bench.put": command({ key: text, value: bytes }),
};
