import type { SeededRandom } from '../../sim/random.js';

/** Parsers have their edge cases at these bytes and texts. */
const TOKENS = [...'\0\x01\x7f\x80\xff\r\n :,%/#+$[', '\xff\xff\xff\x7f', '\xed\xa0\x80', '-1', '__proto__'];

/** Returns a copy with up to three changes: bytes that are flipped, replaced, inserted, repeated, removed or cut off. */
export function mutated(original: Buffer, random: SeededRandom): Buffer {
  let bytes = original;
  for (let left = 1 + random.below(3); left > 0; left--) {
    const at = random.below(bytes.length);
    const [head, tail] = [bytes.subarray(0, at), bytes.subarray(at)];
    const token = Buffer.from(random.pick(TOKENS), 'latin1');
    const piece = tail.subarray(0, 1 + random.below(24));
    const parts = random.pick([
      () => [Buffer.of((tail[0] ?? 0) ^ (1 << random.below(8))), tail.subarray(1)],
      () => [token, tail.subarray(token.length)],
      () => [token, tail],
      () => [...Array(random.pick([1, 3000])).fill(piece), tail],
      () => [tail.subarray(piece.length)],
      () => [],
    ])();
    bytes = Buffer.concat([head, ...parts]);
  }
  return bytes;
}

/** Cuts bytes into pieces at up to three random places. */
export function pieces(bytes: Buffer, random: SeededRandom): Buffer[] {
  const cuts = Array.from({ length: random.below(4) }, () => random.below(bytes.length));
  return [0, ...cuts.sort((a, b) => a - b)].map((at, index, all) => bytes.subarray(at, all[index + 1]));
}
