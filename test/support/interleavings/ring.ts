/**
 * A writer pushes frames into the smallest ring, which is empty or nearly full, and sleeps when it finds no room. A reader
 * drains the ring. It must get all frames, whole, once and in order, which also shows that the writer is always woken.
 */
import { deepStrictEqual } from 'node:assert';
import { createRing, RingReader, RingWriter } from '../../../src/common/rings/ring.js';
import type { RingMemory } from '../../../src/common/rings/rings.js';
import { type Protocol, sequences, type Thread } from './protocol.js';

export const RING_BYTES = 64;
/** A frame of this length is a record of a quarter of the ring. */
export const QUARTER = 5;
/** The records have 8 and 16 bytes, and the longest frame has fragments of 16 and 16. */
const LENGTHS = [0, QUARTER, 9];
/** The indexes of the words HEAD and TAIL of a ring. */
const POSITIONS = [0, 32];

interface Case {
  /** The lengths of the frames. */
  readonly program: readonly number[];
  /** The number of quarters that the ring holds at the start. */
  readonly filled: number;
  /** The position at which the ring begins. From -56, the writer soon needs padding, and its position wraps around. */
  readonly position: number;
  readonly framesMax: number;
}

/** Returns frames in which no two bytes are equal. */
export function framesOf(lengths: readonly number[]): Uint8Array[] {
  let byte = 0;
  return lengths.map(length => Buffer.alloc(length).map(() => ++byte));
}

export function fill(ring: RingMemory, frames: readonly Uint8Array[]): void {
  const writer = new RingWriter(ring);
  for (const frame of frames) writer.push(frame, 0, frame.length);
  writer.commit();
}

export function noteFrame({ notes }: Thread, bytes: Buffer, start: number, end: number): void {
  notes.push(Array.from({ length: end - start }, (_, at) => bytes[start + at]).join());
}

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: false,
  cases: size =>
    sequences(size, () => LENGTHS).flatMap(program =>
      [0, 3].flatMap(filled =>
        [0, -56].flatMap(position => [1, 100].map(framesMax => ({ program, filled, position, framesMax }))),
      ),
    ),
  scenarioOf({ program, filled, position, framesMax }) {
    const ring = createRing(RING_BYTES);
    const header = new Int32Array(ring.memory);
    const bell = new Int32Array(new SharedArrayBuffer(4));
    const frames = framesOf([...new Array(filled).fill(QUARTER), ...program]);
    for (const word of POSITIONS) Atomics.store(header, word, position);
    fill(ring, frames.slice(0, filled));
    const write = (thread: Thread) => {
      const writer = new RingWriter(ring);
      for (const [at, frame] of frames.slice(filled).entries()) {
        for (
          thread.checkpoint([at, writer]);
          !writer.push(frame, 0, frame.length);
          thread.checkpoint([at, writer])
        ) {
          Atomics.wait(bell, 0, 0);
          Atomics.store(bell, 0, 0);
        }
      }
      writer.commit();
    };
    const read = (thread: Thread) => {
      const reader = new RingReader(ring, () => Atomics.store(bell, 0, 1));
      for (;;) {
        thread.checkpoint(reader);
        Atomics.wait(header, POSITIONS[0]!, reader.position);
        reader.drain((bytes, start, end) => noteFrame(thread, bytes, start, end), framesMax);
      }
    };
    return {
      threads: [write, read],
      judge: ([, received]) =>
        deepStrictEqual(
          received,
          frames.map(frame => frame.join()),
        ),
    };
  },
};
