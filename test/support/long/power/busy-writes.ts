/** The numbered writes of a busy store. A write depends only on its number, so the last number gives the whole state. */
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { recordKey } from '../../../../src/storage/kv/keys.js';
import { RECORD } from '../../../../src/storage/kv/replicated/records.js';
import { SeededRandom } from '../../sim/random.js';

/** Holds the number of writes so far. */
export const COUNT_KEY = Buffer.from('count');

const keyOf = (kind: number, number: number) => recordKey(new ByteWriter(16), kind, number).copy();

/** A removal has no value. A link names the key that has its value already. */
type Change = [key: Buffer, value?: Buffer | undefined, linked?: Buffer];

/** Returns the changes of a write. */
export function changesOf(number: number): Change[] {
  const changes = ownChangesOf(number);
  // Such a link often points into the previous segment, and outlasts the value's own key.
  if (number > 6 && number % 3 === 0) {
    const [linked, value] = ownChangesOf(number - 6).find(([key]) =>
      key.equals(keyOf(RECORD.JOURNAL, number - 6)),
    )!;
    changes.push([keyOf(RECORD.KEPT_ENTRY, number), value, linked]);
    changes.push([keyOf(RECORD.KEPT_ENTRY, Math.max(0, number - 90))]);
  }
  return changes;
}

function ownChangesOf(number: number): Change[] {
  const random = new SeededRandom(number);
  const value = (bytes: number) => Buffer.alloc(bytes, `<${number} ${random.u32()}>`);
  const changes: Change[] = [
    [keyOf(RECORD.JOURNAL, number), value(random.pick([100, 5000, 20_000, 40_000]))],
    [keyOf(RECORD.JOURNAL, Math.max(0, number - 8))],
  ];
  // Some of these values are replaced soon, and some outlast all segments.
  if (random.chance(0.3)) changes.push([keyOf(RECORD.LOG, random.below(30)), value(6000)]);
  // These keys are scattered, so a stepped log writes them back. Each changes rarely, so that a lost change shows.
  for (let left = number % 200 < 150 ? 6 : 0; left > 0; left--)
    changes.push([
      Buffer.from(`device ${random.below(600)} state`),
      random.chance(0.8) ? value(100) : undefined,
    ]);
  // These keys often change again during their write-back, which then leaves them out.
  changes.push([Buffer.from(`zone ${random.below(24)} state`), random.chance(0.8) ? value(100) : undefined]);
  // This value is too large for one record. It takes fragments, or LMDB commits before or after the others.
  if (random.chance(0.1))
    changes.splice(random.below(3), 0, [Buffer.from('large'), value(random.pick([70_000, 250_000]))]);
  return [...changes, [COUNT_KEY, Buffer.from(`${number}`)]];
}
