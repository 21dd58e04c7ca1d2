/** The value codec round-trips, is deterministic, and rejects malformed input. */
import t from "tap";
import { seededRandom, type Random } from "../../src/base/random.ts";
import { decodeValue, encodeValue, exceedsDepth } from "../../src/base/value-codec.ts";

const seed = Number(process.env["ROOST_SEED"] ?? 1);
console.log(`# seed ${seed}`);

const NAMES = ["a", "value", "0", "", "ä€😀", "__proto__", "constructor", "length", "\u0001", '"', "toJSON"];

function randomBytes(random: Random): Uint8Array {
  const length = [0, 1, 63, 64, 65, 1_024, 70_000][random.below(7)]!;
  const bytes = Uint8Array.from({ length }, () => random.below(256));
  // As they come from a network: a Buffer, and a view of something larger.
  return random.below(3) === 0 ? Buffer.concat([Buffer.alloc(3), bytes]).subarray(3) : bytes;
}

function randomValue(random: Random, depth: number): unknown {
  const kind = random.below(depth === 0 ? 6 : 9);
  switch (kind) {
    case 0:
      return null;
    case 1:
      return random.below(2) === 0;
    case 2:
      return [0, -1, 1.5, 2 ** 53 - 1, 1e300][random.below(5)];
    case 3:
      return ["", "\u0001", "null", "ä€😀", "\n", '{"a":1}'][random.below(6)];
    case 4:
    case 5:
      return randomBytes(random);
    case 6:
      return Array.from({ length: random.below(4) }, () => randomValue(random, depth - 1));
    default: {
      // Not by assignment: `__proto__` shall be a field as any other.
      const fields = Array.from({ length: random.below(5) }, () => [
        NAMES[random.below(NAMES.length - 1)]!,
        randomValue(random, depth - 1),
      ]);
      return Object.fromEntries(fields) as unknown;
    }
  }
}

/** Buffers and Uint8Arrays of the same bytes are the same value. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return `bytes ${Buffer.from(value).toString("hex")}`;
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== "object" || value === null) return value;
  return Object.entries(value).map(([name, field]) => [name, plain(field)]);
}

t.test("any value round-trips, and its encoding is deterministic", (t) => {
  const random = seededRandom(seed);
  for (let round = 0; round < 500; round++) {
    const value = randomValue(random, 4);
    const room = random.below(3) * 4;
    const bytes = encodeValue(value, room);
    if (bytes.subarray(0, room).some((byte) => byte !== 0)) t.fail(`round ${round}: the room is not free`);
    // In the middle of something larger, as a part of a block is.
    const block = Buffer.concat([Buffer.from("before"), bytes.subarray(room), Buffer.from("after")]);
    const again = decodeValue(block.subarray(6, block.length - 5));
    if (JSON.stringify(plain(again)) !== JSON.stringify(plain(value))) return t.fail(`round ${round}: ${JSON.stringify(plain(value))}`);
    if (!Buffer.from(encodeValue(again, room)).equals(bytes)) return t.fail(`round ${round}: other bytes`);
  }
  t.pass("500 random values");
  t.end();
});

t.test("a value without byte arrays is plain JSON, and byte arrays are not inflated", (t) => {
  t.equal(Buffer.from(encodeValue({ a: ["ä", null] })).toString(), '{"a":["ä",null]}');
  const value = new Uint8Array(1_024).fill(7);
  // 1 + 4 of a head, the text [{"value":null},["value",1024]] of 31 bytes.
  t.equal(encodeValue({ value }).length, 5 + 31 + 1_024);
  t.end();
});

t.test("decoded byte arrays do not share memory with the input", (t) => {
  const bytes = encodeValue({ small: new Uint8Array([1, 2]), large: new Uint8Array(1_000).fill(3) });
  for (const from of [bytes, Buffer.from(bytes)]) {
    const out = decodeValue(from) as { small: Uint8Array; large: Uint8Array };
    from.fill(0);
    t.same([...out.small], [1, 2]);
    t.equal(out.large[999], 3);
    t.equal(out.large.buffer.byteLength, 1_000, "and keeps no more alive");
  }
  t.end();
});

t.test("small byte arrays share a slab without overlapping", (t) => {
  const values = Array.from({ length: 200 }, (_, i) => encodeValue({ value: new Uint8Array(100).fill(i) }));
  const arrays = values.map((bytes) => (decodeValue(bytes) as { value: Uint8Array }).value);
  for (const [i, array] of arrays.entries()) {
    t.ok(array.length === 100 && array.every((byte) => byte === i), `value ${i}`);
    t.ok(array.buffer.byteLength <= 4_096, "and keeps no more than 4 KiB alive");
  }
  // 40 of 100 bytes fit into 4,096; the slab that others began holds at most 40 as well: 200 need 5, and perhaps one more.
  t.ok(new Set(arrays.map(({ buffer }) => buffer)).size <= 6);
  t.end();
});

/** The layout by hand. */
function made(text: string, arrays: number[], length = Buffer.byteLength(text)): Uint8Array {
  const head = Buffer.from([1, 0, 0, 0, 0]);
  head.writeUInt32BE(length, 1);
  return Buffer.concat([head, Buffer.from(text), Buffer.from(arrays)]);
}

t.test("malformed encodings are rejected", (t) => {
  t.same(decodeValue(made('[{"a":null},["a",2]]', [5, 6])), { a: new Uint8Array([5, 6]) });
  const bad: [string, Uint8Array][] = [
    ["nothing", new Uint8Array()],
    ["no head", new Uint8Array([1])],
    ["no text", made("", [])],
    ["a text longer than all", made('[{"a":null},["a",2]]', [5, 6], 1_000)],
    ["a text of 4 GiB", made('[{"a":null},["a",2]]', [5, 6], 2 ** 32 - 1)],
    ["no JSON", made("[{", [])],
    ["no UTF-8", new Uint8Array([1, 0, 0, 0, 1, 0xff])],
    ["another mark", new Uint8Array([2, 0x7b, 0x7d])],
    ["no list", made('{"a":null}', [])],
    ["no places", made('[{"a":null}]', [])],
    ["a place that is no list", made('[{"a":null},"a"]', [])],
    ["an empty place", made('[{"a":null},[]]', [])],
    ["no length", made('[{"a":null},["a"]]', [])],
    ["a length below zero", made('[{"a":null},["a",-1]]', [])],
    ["half a byte", made('[{"a":null},["a",0.5]]', [])],
    ["more than there is", made('[{"a":null},["a",3]]', [5, 6])],
    ["less than there is", made('[{"a":null},["a",1]]', [5, 6])],
    ["a way to nothing", made('[{"a":null},["b",2]]', [5, 6])],
    ["a way to something else", made('[{"a":1},["a",2]]', [5, 6])],
    ["a way through null", made('[{"a":null},["a","b",2]]', [5, 6])],
    ["a way through an array of before", made('[{"a":null},["a",1],["a","0",1]]', [5, 6])],
    ["the same way twice", made('[{"a":null},["a",1],["a",1]]', [5, 6])],
    ["a length of a list", made('[{"a":[]},["a","length",2]]', [5, 6])],
  ];
  for (const [what, bytes] of bad) t.throws(() => decodeValue(bytes), what);
  for (const way of ['"__proto__"', '"__proto__","__proto__"', '"constructor","prototype"'])
    t.throws(() => decodeValue(made(`[{"a":null},[${way},2]]`, [5, 6])), { message: /path .* does not exist/ }, `a prototype: ${way}`);
  t.end();
});

t.test("a value that is truncated at any byte is rejected", (t) => {
  const bytes = encodeValue({ key: "k", value: new Uint8Array(20).fill(9) });
  for (let length = 0; length < bytes.length; length++) t.throws(() => decodeValue(bytes.subarray(0, length)), `${length} bytes`);
  t.end();
});

t.test("the depth check is exact, and does not overflow the stack", (t) => {
  const nested = (depth: number): unknown => JSON.parse("[".repeat(depth) + "]".repeat(depth));
  t.notOk(exceedsDepth(nested(100), 100));
  t.ok(exceedsDepth(nested(101), 100));
  t.ok(exceedsDepth(JSON.parse('{"a":'.repeat(101) + "1" + "}".repeat(101)), 100));
  t.notOk(exceedsDepth(JSON.parse('{"a":'.repeat(100) + "1" + "}".repeat(100)), 100));
  t.ok(exceedsDepth(nested(1_000_000), 100));
  t.notOk(
    exceedsDepth(
      Array.from({ length: 200 }, () => []),
      100,
    ),
    "beside each other",
  );
  t.ok(exceedsDepth([1, { a: "x", b: nested(99) }], 100), "not the first of its fields");
  t.notOk(exceedsDepth({ a: Buffer.from("[".repeat(500)) }, 1), "an array of bytes is no list");
  t.end();
});
