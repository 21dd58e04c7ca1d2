/** A sealed message opens only unmodified and with the right key and context. */
import t from "tap";
import { deriveKeyPair, newKeyPair, openSealed, sealTo } from "../../../src/base/crypto/sealed-box.ts";

t.test("a sealed message opens only with the private key and the context that it was sealed for", (t) => {
  const pair = newKeyPair();
  const about = { use: "secret", place: "here" };
  const sealed = sealTo(pair.publicKey, "pässword", about);
  t.equal(openSealed(pair, sealed, about), "pässword");
  t.not(sealTo(pair.publicKey, "pässword", about), sealed, "the same text looks different each time");
  t.same(deriveKeyPair(pair.privateKey), pair);
  t.throws(() => openSealed(newKeyPair(), sealed, about));
  t.throws(() => openSealed(pair, sealed, { ...about, place: "there" }));
  t.throws(() => openSealed(pair, sealed, { ...about, use: "another" }));
  t.throws(() => openSealed(pair, `${sealed.startsWith("A") ? "B" : "A"}${sealed.slice(1)}`, about));
  t.throws(() => openSealed(pair, "", about));
  t.end();
});

t.test("a box that PyNaCl sealed opens", async (t) => {
  const pair = deriveKeyPair(Buffer.from(Array.from({ length: 32 }, (_, index) => index)).toString("base64url"));
  const sealed = "YMdjuY7V7M3whZORAnt2azwR6HqeU9C9k6Q9K79a2Ceq8I8x0uAa4L-EnQiUv6ms27nB-k6-iJn7lC-UT-UGYxeE7MANDNhZND6h21CAioclh7NH";
  t.equal(openSealed(pair, sealed, { use: "secret", place: "here" }), "text");
});
