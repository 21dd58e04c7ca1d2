/** Deleted entries of a ChurnMap leave no garbage in the old generation. */
import { getHeapSpaceStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import t from "tap";
import { ChurnMap } from "../../src/base/churn-map.ts";
import { seededRandom } from "../../src/base/random.ts";

const seed = Number(process.env["ROOST_SEED"] ?? 1);
console.log(`# seed ${seed}`);

setFlagsFromString("--expose-gc");
const collect = runInNewContext("gc") as (options?: { type: "minor" }) => void;
const collectYoung = (): void => collect({ type: "minor" });

/** Bytes of what only a collection of all garbage looks at. */
function oldBytes(): number {
  return getHeapSpaceStatistics().find((space) => space.space_name === "old_space")?.space_used_size ?? NaN;
}

t.test("a ChurnMap has the same entries as a Map, in the same order", async (t) => {
  const random = seededRandom(seed);
  const map = new Map<number, number>();
  const passing = new ChurnMap<number, number>();
  for (let step = 0; step < 5_000; step++) {
    const key = Math.floor(random.unit() * 300);
    if (random.unit() < 0.6) {
      map.set(key, step);
      passing.set(key, step);
    } else if (map.delete(key) !== passing.delete(key)) t.fail(`delete ${key} at step ${step}`);
    if (map.size !== passing.size || map.get(key) !== passing.get(key)) t.fail(`key ${key} at step ${step}`);
    if (step === 2_500) {
      map.clear();
      passing.clear();
    }
  }
  t.same([...passing], [...map]);
  t.same([...passing.values()], [...map.values()]);
});

t.test("deleted values are not promoted to the old generation", async (t) => {
  const left = (map: Map<number, object> | ChurnMap<number, object>): number => {
    for (let i = 0; i < 64; i++) map.set(i, {});
    // Now its table is old.
    collect();
    const before = oldBytes();
    for (let i = 64; i < 20_000; i++) {
      map.set(
        i,
        Array.from({ length: 50 }, () => i),
      );
      map.delete(i - 64);
      if (i % 500 === 0) collectYoung();
    }
    return oldBytes() - before;
  };
  // In this order: of code whose objects have grown old once, V8 makes the next ones old at once.
  const ofPassing = left(new ChurnMap());
  const ofMap = left(new Map());
  // Should V8's Map let go one day, this fails, and ChurnMap is of no use any more.
  t.ok(ofMap > 4_000_000, `a Map left ${ofMap} bytes`);
  t.ok(ofPassing < ofMap / 10, `a ChurnMap left ${ofPassing} bytes`);
});
