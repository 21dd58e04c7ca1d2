import t from "tap";
import { openAnyCipher } from "../../../src/base/crypto/hpke.ts";
import { deriveKeyPair, newKeyPair } from "../../../src/base/crypto/sealed-box.ts";

t.test("RFC 9180, A.2.1: the first message opens, but not with another key or context", async (t) => {
  const fromHex = (hex: string): string => Buffer.from(hex, "hex").toString("base64url");
  const pair = deriveKeyPair(fromHex("8057991eef8f1f1af18f4a9491d16a1ce333f695d4db8e38da75975c4478e0fb"));
  const encapsulated = "1afa08d3dec047a643885163f1180476fa7ddb54c6a8029ea33f95796bf2ac4a";
  const sealed = fromHex(`${encapsulated}1c5250d8034ec2b784ba2cfd69dbdb8af406cfe3ff938e131f0def8c8b60b4db21993c62ce81883d2dd1b51a28`);
  const about = { use: "Ode on a Grecian Urn", place: "Count-0" };
  t.equal(openAnyCipher(pair, sealed, about), "Beauty is truth, truth beauty");
  t.throws(() => openAnyCipher(newKeyPair(), sealed, about), /encrypted with another key/);
  t.throws(() => openAnyCipher(pair, sealed, { ...about, place: "Count-1" }));
  t.throws(() => openAnyCipher(pair, "", about), /truncated/);
});
