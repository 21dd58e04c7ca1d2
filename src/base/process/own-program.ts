/** How this program starts itself again, as a daemon or a keeper. */
import { IS_BINARY } from "../version.ts";

/** The program, and what comes before roost's own arguments: nothing for the binary, Node's script if the sources are run directly. */
export function selfCommand(): [string, ...string[]] {
  const script = process.argv[1];
  return IS_BINARY || script === undefined ? [process.execPath] : [process.execPath, "--disable-warning=ExperimentalWarning", script];
}
