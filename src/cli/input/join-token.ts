/** Where `roost join` gets its token from. Never from the command line, because every user of the host can read it with `ps`. */
import { invalid } from "../../base/errors.ts";
import type { Io } from "../io.ts";

const TOKEN_VARIABLE = "ROOST_TOKEN";

export const TOKEN_HELP = `
The command asks for the token of \`roost token create\`. A script can give it in --token-file FILE, on standard input, or in ${TOKEN_VARIABLE}, but not as an argument:
every user of this host could read it there, and join before this node does.
`;

/** @throws RoostError if there is no token, or if it was given as an argument */
export async function readToken(io: Io, { file, argument }: { file: string | undefined; argument: string | undefined }): Promise<string> {
  if (argument !== undefined && !argument.includes("roost1."))
    throw invalid(
      "",
      "roost join takes no address or name",
      "`roost token create` on a node of the cluster prints a token, which has the addresses; `roost join` asks for it",
    );
  if (argument !== undefined) {
    throw invalid(
      "",
      "every user of this host can read a token on the command line",
      "run `roost join` without it; the command asks for the token, or reads it from --token-file FILE or standard input. Somebody may have seen this token: revoke it with `roost token revoke`, and make another",
    );
  }
  const given = file === undefined ? io.env[TOKEN_VARIABLE] : file === "-" ? await io.readStdin() : await io.readFile(file);
  // Processes that this one starts do not need it.
  delete io.env[TOKEN_VARIABLE];
  const text = given ?? (io.askSecret === null ? await io.readStdin() : await io.askSecret("Join token: "));
  if (text.trim() !== "") return text.trim();
  throw invalid("", "no join token was given", "`roost token create` on a node of the cluster prints one");
}
