/** Standard input and output as bytes, for what a guest prints and for programs that use roost as a connection. */
import type { RawIo } from "./io.ts";

export const rawIo: RawIo = {
  input: () => process.stdin,
  write: (bytes) => new Promise((resolve) => void process.stdout.write(bytes, () => resolve())),
  enterRawMode() {
    const { stdin } = process;
    if (!stdin.isTTY) return null;
    stdin.setRawMode(true);
    return () => void stdin.setRawMode(false);
  },
};
