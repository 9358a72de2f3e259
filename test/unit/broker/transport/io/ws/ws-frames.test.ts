import { expect, it } from 'vitest';
import { FrameReader } from '../../../../../../src/broker/transport/io/ws/ws-frames.js';
import { viewOf } from '../../../../../../src/common/base/word-copy.js';
import { cases, randomFor } from '../../../../../support/seed.js';
import { frame } from '../../../../../support/unit/broker/transport/io/byte-client.js';
import { pattern } from '../../transport.contract.js';

const random = randomFor('ws-frames');
const NONE = Buffer.alloc(0);
const close = (code: number, ...reason: number[]) => frame(8, Buffer.of(code >> 8, code, ...reason));

/** Gives a reader the frames in pieces of the lengths that `lengthOf` chooses. */
function read(frames: Buffer[], lengthOf: () => number) {
  const reader = new FrameReader(200_000);
  const bytes = Buffer.concat(frames);
  const payloads: Buffer[] = [];
  const controls: string[] = [];
  const sink = {
    onPing: (data: Buffer) => controls.push(data.toString('hex')),
    onPong: () => controls.push('pong'),
  };
  for (let at = 0, end = 0; at < bytes.length; at = end) {
    const chunk = bytes.subarray(at, (end = at + lengthOf()));
    payloads.push(chunk.subarray(0, reader.read(chunk, viewOf(chunk), 0, chunk.length, sink)));
  }
  return { payload: Buffer.concat(payloads), controls, end: reader.end };
}

it('passes on the payloads and control frames of any stream, wherever it is cut', () => {
  for (let round = 0; round < cases(60); round++) {
    const [frames, payloads, controls]: [Buffer[], Buffer[], string[]] = [[], [], []];
    for (let fragments = 0; frames.length < 12;) {
      const kind = random.below(5);
      if (kind < 2) {
        const data = pattern([0, 1, 125][random.below(3)]!, round);
        frames.push(frame(9 + kind, data));
        controls.push(kind === 0 ? data.toString('hex') : 'pong');
        continue;
      }
      const payload = pattern([0, 1, 125, 126, 131, 1001, 65_536][random.below(7)]!, round);
      const isFinal = fragments === 2 || random.below(2) === 0;
      frames.push(frame(fragments === 0 ? 2 : 0, payload, isFinal));
      payloads.push(payload);
      fragments = isFinal ? 0 : fragments + 1;
    }
    const result = read(frames, () => 1 + random.below([3, 300, 70_000][random.below(3)]!));
    expect(result.payload.equals(Buffer.concat(payloads))).toBe(true);
    expect([result.controls, result.end]).toEqual([controls, undefined]);
  }
});

it('passes on the beginning of an unfinished frame', () => {
  const { payload } = read([frame(2, pattern(100_000)).subarray(0, 20)], () => 20);
  expect(payload).toEqual(pattern(6));
});

const EMPTY_FRAGMENTS = Array<Buffer>(16_384).fill(frame(0, NONE, false));

it.each([
  ['a close frame', [close(3000, 0x61)], 3000, false],
  ['a close frame without a code', [frame(8, NONE)], undefined, false],
  ['half a code', [frame(8, Buffer.of(3))], 1002, true],
  ['a reserved code', [close(1005)], 1002, true],
  ['a reason that is not UTF-8', [close(1000, 0xff)], 1007, true],
  ['text', [frame(1, Buffer.of(0x61))], 1003, true],
  ['an extension', [frame(0x42, NONE)], 1002, true],
  ['an unknown data frame', [frame(3, NONE)], 1002, true],
  ['an unknown control frame', [frame(11, NONE)], 1002, true],
  ['a frame without a mask', [Buffer.of(0x82, 1, 0)], 1002, true],
  ['a long ping', [frame(9, pattern(126))], 1002, true],
  ['a fragmented ping', [frame(9, NONE, false)], 1002, true],
  ['a continuation without a beginning', [frame(0, NONE)], 1002, true],
  ['a message within another', [frame(2, NONE, false), frame(2, NONE)], 1002, true],
  ['an announced frame of 2^64 bytes', [Buffer.of(0x82), Buffer.alloc(9, 0xff)], 1009, true],
  ['endless empty fragments', [frame(2, NONE, false), ...EMPTY_FRAGMENTS], 1008, true],
])('ends at %s, and passes on only what came before', (_, frames, code, isFault) => {
  for (const length of [1, 1_000_000]) {
    const { payload, end } = read(
      [frame(2, Buffer.from('a')), ...frames, frame(2, Buffer.from('b'))],
      () => length,
    );
    expect([payload.toString(), end]).toEqual([
      'a',
      { code, fault: isFault ? expect.any(String) : undefined },
    ]);
  }
});
