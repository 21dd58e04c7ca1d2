/** Runs of zeros survive however a stream is cut into reads. */
import t from "tap";
import { encodeZeroRuns, ZeroRunDecoder } from "../../../src/agent/transfer/zero-runs.ts";

const LENGTHS = [0, 1, 9, 16_383, 16_384, 16_385, 70_000];

function cut(bytes: Buffer, length: number): Buffer[] {
  return Array.from({ length: Math.ceil(bytes.length / length) }, (_, i) => bytes.subarray(i * length, (i + 1) * length));
}

t.test("every mix of data and zeros is restored", async (t) => {
  const runs = LENGTHS.flatMap((zeros) => LENGTHS.flatMap((data) => [Buffer.alloc(zeros), Buffer.alloc(data, "a\0\0b")]));
  const stream = Buffer.concat([...runs, Buffer.alloc(20_000)]);
  for (const readBytes of [5_001, 16_384, 2 ** 19]) {
    const encoded = Buffer.concat(cut(stream, readBytes).flatMap((read) => [...encodeZeroRuns(read)]));
    for (const receivedBytes of [7, 16_384]) {
      const decoder = new ZeroRunDecoder();
      t.ok(Buffer.concat(cut(encoded, receivedBytes).flatMap((part) => [...decoder.push(part)])).equals(stream));
    }
  }
});

t.test("zeros cost only a header, wherever they start", async (t) => {
  const stream = Buffer.alloc(2 ** 19).fill(1, 100_001, 100_029);
  t.equal(Buffer.concat([...encodeZeroRuns(stream)]).length, 28 + 2 * 8);
});
