/** Limits of how many parts a request consists. An empty message takes two bytes in a request, and hundreds when it is decoded. */
import protobuf from "protobufjs";
import { invalid, type RoostError } from "../errors.ts";

/** Messages and numbers. A text counts a fifth. 500 definitions with 40 labels each are well below it. */
const MAX_PARTS = 50_000;
const STRING_WEIGHT = 0.2;
const MAX_DEPTH = 32;

function tooManyPartsError(): RoostError {
  return invalid(
    "",
    `the request is too complex (the limit is ${MAX_PARTS} fields, nested ${MAX_DEPTH} levels deep)`,
    "split it into smaller requests",
  );
}

/** Counts what the decoder itself reads. A second parser could be made to see something else. */
class CountingReader extends protobuf.BufferReader {
  #parts = 0;

  /** Each part begins with its tag, and most go on with a length or a number. */
  override uint32(): number {
    this.#parts += 0.5;
    if (this.#parts > MAX_PARTS) throw tooManyPartsError();
    return super.uint32();
  }

  override string(): string {
    this.#parts -= 1 - STRING_WEIGHT;
    return super.string();
  }
}

/** The same decoder, which throws `invalid` at a request of too many parts. */
export function withPartLimit<T>(decode: (bytes: Buffer) => T): (bytes: Buffer) => T {
  // The decoders of protobufjs take a reader in place of the bytes.
  return (bytes) => decode(bytes.length < MAX_PARTS ? bytes : (new CountingReader(bytes) as unknown as Buffer));
}

/** The same check for JSON, before it is parsed. */
export function checkJsonPartLimit(json: string): void {
  let [parts, depth, isText] = [0, 0, false];
  for (let i = 0; i < json.length; i++) {
    const sign = json[i];
    if (sign === '"') isText = !isText;
    else if (isText) i += sign === "\\" ? 1 : 0;
    else if (sign === "," || sign === "{" || sign === "[") {
      parts += 0.5;
      if (sign !== ",") depth += 1;
      if (parts > MAX_PARTS || depth > MAX_DEPTH) throw tooManyPartsError();
    } else if (sign === "}" || sign === "]") depth -= 1;
  }
}
