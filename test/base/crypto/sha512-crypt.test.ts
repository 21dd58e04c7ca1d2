import t from "tap";
import { sha512Crypt } from "../../../src/base/crypto/sha512-crypt.ts";

t.test("matches `openssl passwd -6 -salt 0123456789abcdef`, including at the digest's length", async (t) => {
  const salt = "0123456789abcdef";
  const vectors: [password: string, digest: string][] = [
    ["hunter2", "GrCa1cuN5Plxg4bUmR0cJ9ohuWHAeWGcvZKD2crRyMGZbkg3t90kKEdI82BGc7AiTt5KY9TA0pFYP2h0miibi1"],
    ["pässwörd €", "lqq/iv.FIkRwspH5yW5SuyKCVM89rTZo7wjlKp7La26G.kOADLtxXhrT5oCuCvhdC6GuWLsAEnVbn8qe4lYbu."],
    ["x".repeat(64), "hmNE.PPROh2fRZoO4CdTMCwfayyElBe82a7IIN6INBHhK9cgTY7v75RHFxN7bRngOafwACIdMX/ZEBUOEQHVa1"],
    ["x".repeat(129), "25yBPxZBZZJaPF6a3vkVeE9oa57Tj/XNn7VWvmGw4vRAj.HmFNBZFpB3L36A4FU91NXrJyhvtTua4KMawrKqb/"],
  ];
  for (const [password, digest] of vectors) t.equal(sha512Crypt(password, salt), `$6$${salt}$${digest}`);
});

t.test("each hash gets a new salt", async (t) => {
  t.not(sha512Crypt("hunter2"), sha512Crypt("hunter2"));
});
