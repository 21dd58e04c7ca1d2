/** The key that opens the secrets in the state, and which nodes have it (docs/design/020-secrets.md). */
import { list, nullable, record, text, wholeNumber } from "../../base/schema.ts";
import { keyCopySchema, keyringSchema } from "../../model/keyring.ts";
import { command } from "./declaration.ts";

export const SECRETS_COMMANDS = {
  /** Seals all secrets with another key: the first one after an upgrade, or a new one after a node has stopped voting. */
  "secrets.seal": command({
    /** The earlier public key; null: the secrets are in clear text. */
    before: nullable(text),
    keyring: keyringSchema,
    /** Every secret by its place, sealed with the new key. */
    secrets: record(text),
    /** Revision of the state that they were read from. */
    revision: wholeNumber,
    /** `n3 does not vote any more`. */
    why: text,
  }),
  /** These voters have the key from now on, by node id. */
  "secrets.share": command({ publicKey: text, copies: record(keyCopySchema) }),
  /** The CA is to be replaced by this one, whose key is sealed. */
  "ca.rotate": command({ certificate: text, key: text }),
  /** The next CA signs from now on. `key`: its key, sealed for its new place. */
  "ca.issue": command({ certificate: text, key: text }),
  /** The CA of before is not trusted any more. `without`: nodes that have no certificate of the new one yet, and need a token to come back. */
  "ca.end": command({ certificate: text, without: list(text) }),
  /** A node that was away while the CA was replaced shows a join token for its new certificate. */
  "node.recertify": command({ nodeId: text, tokenId: text, secretHash: text }),
  /** From now on another recovery key opens the secrets, and the earlier one does not. */
  "secrets.recovery": command({ publicKey: text, copy: keyCopySchema }),
};
