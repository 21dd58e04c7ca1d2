// @lane background
import { replayRegressions } from "./regression-suite.ts";

await replayRegressions("s-z");
