/** Limits the number of elements in a request. An empty message takes two bytes on the wire, but hundreds once decoded. */
import protobuf from "protobufjs";
import { invalid, type RoostError } from "../errors.ts";

/** Messages and numbers count as one, strings as a fifth. 500 definitions with 40 labels each are well below the limit. */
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

/** Counts inside the real decoder, because a separate parser could be tricked into seeing something else. */
class CountingReader extends protobuf.BufferReader {
  #parts = 0;

  /** Each element starts with a tag, usually followed by a length or a number. */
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

/** Wraps a decoder to throw `invalid` for a request with too many elements. */
export function withPartLimit<T>(decode: (bytes: Buffer) => T): (bytes: Buffer) => T {
  // The decoders of protobufjs take a reader in place of the bytes.
  return (bytes) => decode(bytes.length < MAX_PARTS ? bytes : (new CountingReader(bytes) as unknown as Buffer));
}

/** The same check for JSON, before it is parsed. */
export function checkJsonPartLimit(json: string): void {
  let parts = 0;
  let depth = 0;
  let isText = false;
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
