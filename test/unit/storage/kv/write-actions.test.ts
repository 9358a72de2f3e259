import { describe, expect, it } from 'vitest';
import {
  actionAfterWrite,
  actionOfSecond,
  BUFFER_SECONDS,
  BULK_BYTES,
  type BufferAge,
  NEW_BUFFER,
  type SecondAction,
  type SecondFacts,
  type WriteAction,
  type WriteFacts,
} from '../../../../src/storage/kv/engine/write-actions.js';

describe('the action after a write', () => {
  const SMALL: WriteFacts = {
    mode: 'plain',
    isInTransaction: false,
    bytes: 100,
    hasGrown: false,
    allowsSteps: true,
    isSmallStore: false,
    staysSmall: () => true,
    isCheap: () => expect.unreachable('an ordinary write does not visit the keys of the buffer'),
  };
  const cheap = { isCheap: () => true };
  const costly = { isCheap: () => false };
  const overflows = { staysSmall: () => false };
  const stepped = { mode: 'stepped', ...overflows } as const;

  it.each<[string, WriteAction, Partial<WriteFacts>]>([
    ['a write without a log', 'commit', { mode: 'absent', isInTransaction: true }],
    ['an empty write without a log', 'append', { mode: 'absent', bytes: 0, ...overflows }],
    ['a write that has bypassed a stepped log', 'commit', { ...stepped, isInTransaction: true }],
    ['a write that fits into a plain log', 'append', {}],
    ['a write that fits into a segmented log', 'append', { mode: 'segmented' }],
    ['an overflow of scattered keys', 'make-stepped', { ...overflows, ...costly }],
    ['the same with segments', 'make-stepped', { mode: 'segmented', ...overflows, ...costly }],
    ['an overflow of neighbouring keys', 'commit', { ...overflows, ...cheap }],
    ['an overflow in a small store', 'commit', { ...overflows, isSmallStore: true }],
    ['an overflow where steps are not allowed', 'commit', { ...overflows, allowsSteps: false }],
    ['a small write to a stepped log', 'append', stepped],
    ['the same where steps are no longer allowed', 'append', { ...stepped, allowsSteps: false }],
    ['a bulk write of neighbouring keys', 'commit', { ...stepped, bytes: BULK_BYTES, ...cheap }],
    ['a bulk write of scattered keys', 'append', { ...stepped, bytes: BULK_BYTES, ...costly }],
    ['a grown buffer of neighbouring keys', 'commit', { ...stepped, hasGrown: true, ...cheap }],
    ['a grown buffer of scattered keys', 'enlarge-buffer', { ...stepped, hasGrown: true, ...costly }],
  ])('%s: %s', (_, action, facts) => {
    expect(actionAfterWrite({ ...SMALL, ...facts })).toBe(action);
  });
});

describe('the action of a second', () => {
  const FEW_KEYS: SecondFacts = {
    mode: 'plain',
    isUnusable: false,
    isDiskShort: false,
    hasWriteBack: false,
    isLarge: false,
    lacksSpace: false,
    keys: 10,
    isQuiet: false,
    wantsSegments: false,
  };
  const large = { mode: 'stepped', isLarge: true, keys: 50_000 } as const;
  const writingBack = { ...large, hasWriteBack: true };
  const aged = (seconds: number): BufferAge => ({ seconds, isHurried: false });
  const [OLD, DUE] = [aged(BUFFER_SECONDS - 1), aged(BUFFER_SECONDS)];
  const HURRIED: BufferAge = { seconds: 0, isHurried: true };

  it.each<[string, SecondAction, Partial<SecondFacts>, BufferAge, BufferAge]>([
    ['an empty buffer does not age', 'none', { keys: 0 }, NEW_BUFFER, NEW_BUFFER],
    ['a small buffer ages', 'none', {}, NEW_BUFFER, aged(1)],
    ['a small buffer ages no faster in a quiet store', 'none', { isQuiet: true }, NEW_BUFFER, aged(1)],
    ['a small buffer needs no spare space', 'none', { lacksSpace: true }, NEW_BUFFER, aged(1)],
    ['a small buffer becomes due', 'commit', {}, OLD, DUE],
    ['a small buffer was hurried', 'commit', { keys: 0 }, HURRIED, HURRIED],
    ['a small buffer has many keys of queues', 'commit', { keys: 3000 }, NEW_BUFFER, HURRIED],
    ['a large buffer ages', 'none', large, NEW_BUFFER, aged(1)],
    ['a large buffer ages faster in a quiet store', 'none', { ...large, isQuiet: true }, aged(1), aged(31)],
    ['a large buffer becomes due', 'freeze', large, OLD, DUE],
    ['a large buffer lacks space', 'freeze', { ...large, lacksSpace: true }, NEW_BUFFER, HURRIED],
    ['a write-back ages beside an empty buffer', 'step', { ...writingBack, keys: 0 }, NEW_BUFFER, aged(1)],
    ['a due buffer waits for the write-back', 'step', writingBack, OLD, DUE],
    ['a plain log is busy', 'begin-segments', { wantsSegments: true }, NEW_BUFFER, aged(1)],
    ['a busy plain log is also due', 'commit', { wantsSegments: true }, OLD, DUE],
    ['a segmented log is busy', 'none', { mode: 'segmented', wantsSegments: true }, NEW_BUFFER, aged(1)],
    ['the disk is short for a plain log', 'end-log', { isDiskShort: true }, OLD, OLD],
    ['the disk is short for segments', 'wind-down', { mode: 'segmented', isDiskShort: true }, OLD, OLD],
    ['the disk is short during a write-back', 'wind-down', { ...writingBack, isDiskShort: true }, OLD, OLD],
    ['the log is also unusable', 'end-log', { ...large, isDiskShort: true, isUnusable: true }, OLD, OLD],
  ])('%s: %s', (_, action, facts, before, age) => {
    expect(actionOfSecond({ ...FEW_KEYS, ...facts }, before)).toEqual({ action, age });
  });
});
