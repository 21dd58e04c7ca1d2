import t from "tap";
import { parseImportable, toComment } from "../../../src/storage/zfs/importable.ts";

const NODE_ID = "01234567-89ab-4def-8123-456789abcdef";

t.test("the owner of a ZFS pool is read from the list of importable pools", async (t) => {
  const listing = `   pool: roost12345678x
     id: 1
  state: ONLINE
 action: The pool can be imported using its name or numeric identifier.
 config:

   pool: roost12345678
     id: 2
  state: ONLINE
 action: The pool can be imported using its name or numeric identifier.
comment: ${toComment(NODE_ID)}
 config:
`;
  t.equal(toComment(NODE_ID).length, 32);
  t.same(parseImportable(listing, "roost12345678"), { nodeId: NODE_ID });
  t.same(parseImportable(listing, "roost12345678x"), { nodeId: undefined });
  t.equal(parseImportable(listing, "tank"), null);
});
