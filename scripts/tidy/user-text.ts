/**
 * Text that users supply is decoded only by `decodeText` (src/base/text/decode.ts). Every other decoder keeps a byte order mark, or turns invalid
 * bytes into U+FFFD without a word. So where user input arrives, each other way to get text from bytes is listed here, with its reason.
 */
import type { Files } from "./checks.ts";

const SCOPE = /^src\/(?:api|cli|compat|model|offline|storage\/import|ui|web)\/.*\.tsx?$/;

const DECODERS =
  /\bTextDecoder|\bFileReader\b|\bisUtf8\b|\.(?:text|json)\(\)|\.setEncoding\(|(?<!=)"utf-?(?:8|16le)"|\bBuffer\.(?:from|concat)\(.*\)\.toString\(\)|\bString\(await |\{[^}]*\b(?:text|json)\b[^}]*\} from "node:stream\/consumers"/g;

/** By reason: how often each file of src decodes. */
const ALLOWED: Readonly<Record<string, Readonly<Record<string, number>>>> = {
  "roost has written it": {
    "api/vm/guest-channel.ts": 2,
    "api/auth/session.ts": 2,
    "api/backup/backup.ts": 1,
    "api/lookup.ts": 2,
    "cli/commands/cluster/state.ts": 1,
    "compat/terraform/provider.ts": 1,
    "offline/restore-source.ts": 1,
    "ui/client/api.ts": 2,
    "ui/client/event-stream.ts": 1,
    "ui/search/sources.ts": 1,
    "web/tus.ts": 1,
    "web/ui-assets.ts": 4,
  },
  "it is a guest's output, which is shown whatever its bytes are": {
    "cli/client/vnc-password.ts": 1,
    "cli/commands/vm/console.ts": 1,
    "cli/commands/vm/guest-exec.ts": 1,
    "ui/forms/vm.ts": 1,
    "cli/commands/vm/ssh.ts": 1,
    "offline/driver-test.ts": 1,
    "ui/components/vm/console-preview.tsx": 1,
  },
  "it is a name in a binary format, which the user cannot save in another encoding": {
    "storage/import/hyper-v.ts": 1,
    "storage/import/tar.ts": 1,
  },
};

export function userTextFindings(files: Files): string[] {
  const allowed = new Map(
    Object.values(ALLOWED).flatMap((counts) => Object.entries(counts).map(([path, count]) => [`src/${path}`, count])),
  );
  return [...files].flatMap(([path, source]) => {
    const found = SCOPE.test(path) ? (source.match(DECODERS)?.length ?? 0) : 0;
    const listed = allowed.get(path) ?? 0;
    return found === listed
      ? []
      : `${path}: it decodes bytes itself ${found} times, not ${listed}; use decodeText, or see scripts/tidy/user-text.ts`;
  });
}
