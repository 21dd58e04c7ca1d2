import { invalid } from "../../base/errors.ts";
import type { Io } from "../io.ts";

/** Prompts twice on a terminal; otherwise reads standard input. */
export async function readNewPassword(io: Io, prompt: string): Promise<string> {
  const password = io.askSecret === null ? (await io.readStdin()).replace(/\r?\n$/, "") : await io.askSecret(prompt);
  if (password === "") throw invalid("", "no password was given", "type it at the prompt, or pass it on standard input");
  if (io.askSecret !== null && (await io.askSecret("Confirm password: ")) !== password)
    throw invalid("", "the passwords do not match", "nothing was changed");
  return password;
}
