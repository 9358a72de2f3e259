import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { ShoalError } from '../../../../../src/common/base/errors.js';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { localKey, recordKey } from '../../../../../src/storage/kv/keys.js';
import { union } from '../../../../../src/storage/kv/kv.js';
import { earlyRulesOf } from '../../../../../src/storage/kv/migrate/old-rules.js';
import {
  beginCommand,
  COMMAND,
  commandsInOrder,
  IN_ORDER_HEAD_BYTES,
  isCommand,
  readCommandHead,
  serviceCommand,
} from '../../../../../src/storage/kv/replicated/commands.js';
import {
  type Descriptor,
  descriptorError,
  readDescriptor,
  writeDescriptor,
} from '../../../../../src/storage/kv/replicated/descriptor.js';
import { openIdentity } from '../../../../../src/storage/kv/replicated/identity.js';
import {
  ProposalDedup,
  RUNS_MAX,
  SEQUENCE_STATE,
} from '../../../../../src/storage/kv/replicated/proposal-dedup.js';
import { RECORD, RECORDS_VERSION } from '../../../../../src/storage/kv/replicated/records.js';
import { cases } from '../../../../support/seed.js';

function write(engine: MemoryEngine, work: () => void): void {
  engine.write(work, () => undefined);
}

describe('applied sequence numbers', () => {
  it('are known exactly in any order, also after reopening and merging', async () => {
    const step = fc.tuple(fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 60 }), fc.boolean());
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 120 }), steps => {
        const engine = new MemoryEngine();
        const halves = [new ProposalDedup(4), new ProposalDedup(5)];
        const model = new Set<string>();
        write(engine, () => {
          for (const [at, [session, sequence, which]] of steps.entries()) {
            const half = halves[which ? 1 : 0]!;
            if (half.lookup(session, sequence) === SEQUENCE_STATE.NEW)
              half.mark(session, sequence, 0, at, engine);
            model.add(`${which}${session}:${sequence}`);
          }
          for (const half of halves) half.finish(engine);
        });
        for (const [at, half] of halves.entries()) {
          const read = new ProposalDedup(4 + at);
          read.open(engine);
          for (let session = 1; session <= 3; session++)
            for (let sequence = 1; sequence <= 61; sequence++)
              for (const sessions of [half, read])
                expect(sessions.lookup(session, sequence) === SEQUENCE_STATE.APPLIED).toBe(
                  model.has(`${at === 1}${session}:${sequence}`),
                );
        }
        write(engine, () => halves[0]!.merge(halves[1]!, engine));
        const both = new ProposalDedup(4);
        both.open(engine);
        for (let session = 1; session <= 3; session++)
          for (let sequence = 1; sequence <= 61; sequence++) {
            const isApplied = [true, false].some(half => model.has(`${half}${session}:${sequence}`));
            expect(both.lookup(session, sequence)).toBe(
              isApplied ? SEQUENCE_STATE.APPLIED : SEQUENCE_STATE.NEW,
            );
          }
      }),
      { numRuns: cases(20) },
    );
  });

  it('that are far behind count as forgotten, not as new', () => {
    const engine = new MemoryEngine();
    const sessions = new ProposalDedup(4);
    write(engine, () => {
      for (let sequence = 2; sequence <= 4 * RUNS_MAX; sequence += 2)
        sessions.mark(1, sequence, 0, sequence, engine);
    });
    expect(sessions.lookup(1, 2)).toBe(SEQUENCE_STATE.FORGOTTEN);
    expect(sessions.lookup(1, 3)).toBe(SEQUENCE_STATE.FORGOTTEN);
    expect(sessions.lookup(1, 4 * RUNS_MAX)).toBe(SEQUENCE_STATE.APPLIED);
    expect(sessions.lookup(1, 4 * RUNS_MAX - 1)).toBe(SEQUENCE_STATE.NEW);
    expect(sessions.lookup(1, 4 * RUNS_MAX + 1)).toBe(SEQUENCE_STATE.NEW);
  });

  it('below the lowest unanswered one are forgotten, and do not count as new', { tags: 'long' }, () => {
    const engine = new MemoryEngine();
    const sessions = new ProposalDedup(4);
    const key = recordKey(new ByteWriter(32), RECORD.SESSIONS, 4).copy();
    let bytesMax = 0;
    // Every second number goes elsewhere, and ten are under way.
    for (let sequence = 2; sequence <= 4 * RUNS_MAX; sequence += 2)
      write(engine, () => {
        sessions.mark(1, sequence, Math.max(1, sequence - 10), sequence, engine);
        sessions.finish(engine);
        engine.scan(key, Uint8Array.of(...key, 0xff), (_, value) => {
          bytesMax = Math.max(bytesMax, value.length);
          return true;
        });
      });
    expect(bytesMax).toBeLessThan(120);
    const last = 4 * RUNS_MAX;
    const read = new ProposalDedup(4);
    read.open(engine);
    for (const known of [sessions, read]) {
      for (const gone of [1, 2, last - 12, last - 11])
        expect(known.lookup(1, gone)).toBe(SEQUENCE_STATE.FORGOTTEN);
      for (const kept of [last - 10, last - 2, last])
        expect(known.lookup(1, kept)).toBe(SEQUENCE_STATE.APPLIED);
      for (const open of [last - 9, last - 1, last + 1])
        expect(known.lookup(1, open)).toBe(SEQUENCE_STATE.NEW);
    }
  });

  it('are distinguished for a proposer that reports its lowest unanswered number, in any order', async () => {
    const call = fc.record({
      wait: fc.nat(20),
      tries: fc.array(fc.nat(30), { maxLength: 3 }),
      half: fc.boolean(),
    });
    await fc.assert(
      fc.property(fc.array(call, { maxLength: 100 }), calls => {
        const engine = new MemoryEngine();
        const halves = [new ProposalDedup(4), new ProposalDedup(5)];
        const copies = calls.flatMap(({ wait, tries, half }, at) =>
          [0, ...tries].map(late => ({
            sequence: at + 1,
            half,
            sentMs: at,
            atMs: at + late,
            endMs: at + wait,
          })),
        );
        copies.sort((a, b) => a.atMs - b.atMs);
        const applied = new Set<number>();
        for (const { sequence, half, sentMs, atMs, endMs } of copies) {
          // Each copy carries the lowest number that has not ended when it is sent.
          const lowest = calls.findIndex(({ wait }, at) => at + wait >= sentMs) + 1;
          const sessions = halves[half ? 1 : 0]!;
          const known = sessions.lookup(1, sequence);
          if (known === SEQUENCE_STATE.APPLIED) expect(applied.has(sequence)).toBe(true);
          // A call that has not ended is new to its range until it is applied, and then known.
          if (atMs <= endMs)
            expect(known).toBe(applied.has(sequence) ? SEQUENCE_STATE.APPLIED : SEQUENCE_STATE.NEW);
          if (known !== SEQUENCE_STATE.NEW) continue;
          expect(applied.has(sequence)).toBe(false);
          applied.add(sequence);
          write(engine, () => sessions.mark(1, sequence, lowest, atMs + 1, engine));
        }
      }),
    );
  });

  it('are kept for a bounded number of sessions, and the least recently used is evicted', () => {
    const engine = new MemoryEngine();
    const sessions = new ProposalDedup(4);
    const { proposersMax } = (sessions.earlyRules = earlyRulesOf(6)!);
    write(engine, () => {
      for (let id = 1; id <= proposersMax; id++) sessions.mark(id, 1, 0, id, engine);
      sessions.mark(1, 2, 0, proposersMax + 1, engine);
      sessions.mark(proposersMax + 1, 1, 0, proposersMax + 2, engine);
      sessions.finish(engine);
    });
    const read = new ProposalDedup(4);
    read.open(engine);
    for (const known of [sessions, read]) {
      expect(known.count).toBe(proposersMax);
      expect([known.lookup(1, 1), known.lookup(2, 1), known.lookup(3, 1)]).toEqual([
        SEQUENCE_STATE.APPLIED,
        SEQUENCE_STATE.NEW,
        SEQUENCE_STATE.APPLIED,
      ]);
    }
  });
});

const DESCRIPTOR: Descriptor = {
  id: 2 ** 50 + 3,
  keySpaceId: 9,
  service: 0x72,
  epoch: 2 ** 40,
  version: 2,
  boundary: { start: Uint8Array.of(0x72), end: Uint8Array.of(0x72, 0xff) },
  members: [
    { replica: 1, store: 2 ** 52, role: 0 },
    { replica: 7, store: 5, role: 1 },
  ],
  membersAt: 12,
  changing: true,
  nextReplica: 8,
  merging: { target: 4, targetEpoch: 5, targetMembersAt: 3, at: 6 },
  absorbed: [{ range: 3, epoch: 2 }],
  isEmpty: true,
};

describe('a descriptor', () => {
  it('is read as it was written', () => {
    const plain = { ...DESCRIPTOR, merging: undefined, changing: false, isEmpty: false };
    for (const descriptor of [DESCRIPTOR, plain]) {
      const bytes = writeDescriptor(new ByteWriter(), descriptor).copy();
      const read = readDescriptor(new ByteReader(bytes));
      const plainBytes = ({ start, end }: { start: Uint8Array; end: Uint8Array }) => [[...start], [...end]];
      expect({ ...read, boundary: plainBytes(read.boundary) }).toEqual({
        ...descriptor,
        boundary: plainBytes(descriptor.boundary),
      });
      expect(descriptorError(read)).toBeUndefined();
    }
  });

  it('is refused when it breaks a rule', () => {
    const [first, second] = DESCRIPTOR.members as [Descriptor['members'][0], Descriptor['members'][0]];
    const broken: Partial<Descriptor>[] = [
      { id: 0 },
      { epoch: 0 },
      { boundary: { start: Uint8Array.of(5), end: Uint8Array.of(5) } },
      { boundary: { start: new Uint8Array(0), end: Uint8Array.of(5) } },
      { boundary: { start: Uint8Array.of(4), end: new Uint8Array(5000).fill(9) } },
      { members: [second, first] },
      { members: [first, { ...second, replica: 8 }] },
      { members: [first, { ...second, store: first.store }] },
      { members: [first, { ...second, role: 3 }] },
      { absorbed: Array.from({ length: 65 }, () => ({ range: 1, epoch: 1 })) },
    ];
    for (const change of broken) expect(descriptorError({ ...DESCRIPTOR, ...change })).toBeDefined();
  });

  it('has neighbours on both sides', () => {
    const of = (start: number, end: number) => ({ start: Uint8Array.of(start), end: Uint8Array.of(end) });
    expect(union(of(1, 2), of(2, 3))).toEqual(of(1, 3));
    expect(union(of(2, 3), of(1, 2))).toEqual(of(1, 3));
    expect(union(of(1, 2), of(3, 4))).toBeUndefined();
    expect(union(of(1, 3), of(2, 4))).toBeUndefined();
  });
});

describe('a command', () => {
  it('carries its proposer’s lowest unanswered number, or omits it as in version 1', () => {
    const head = { command: 0, epoch: 0, lowest: 0, isInOrder: false };
    const body = Uint8Array.of(1, 2, 3);
    const previous = beginCommand(new ByteWriter(), COMMAND.SERVICE, 9).raw(body).copy();
    for (const [data, lowest, isInOrder = false] of [
      [previous, 0],
      [serviceCommand(9, body), 0],
      [serviceCommand(9, body, 0), 1000],
      [serviceCommand(9, body, 7), 993],
      [serviceCommand(9, body, 2000), 0],
      [serviceCommand(9, body, 2 ** 32), 0],
      [commandsInOrder(9, 7, Buffer.concat([Buffer.alloc(IN_ORDER_HEAD_BYTES), body])), 993, true],
    ] as const) {
      const reader = new ByteReader(data);
      readCommandHead(reader, 1000, head);
      expect(head).toEqual({ command: COMMAND.SERVICE, epoch: 9, lowest, isInOrder });
      expect(Buffer.from(reader.raw(reader.remaining))).toEqual(Buffer.from(body));
      expect(isCommand(data)).toBe(true);
      for (let length = 0; length < data.length - 3; length++)
        expect(isCommand(data.subarray(0, length))).toBe(false);
    }
  });
});

describe('the identity of a store', () => {
  const random = { u32: () => 0x9abc_def0 };

  it('lasts as long as its data, and counts its starts', () => {
    const engine = new MemoryEngine();
    const first = openIdentity(engine, random);
    const second = openIdentity(engine, { u32: () => 1 });
    expect(second).toEqual({ store: first.store, starts: 2 });
    expect(Number.isSafeInteger(first.store)).toBe(true);
  });

  it('of a newer version is not opened', () => {
    const engine = new MemoryEngine();
    openIdentity(engine, random);
    const key = recordKey(new ByteWriter(), RECORD.IDENTITY, 0).copy();
    const newer = new ByteWriter().u32(RECORDS_VERSION + 1).copy();
    write(engine, () => engine.put(key, newer));
    const code = (() => {
      try {
        openIdentity(engine, random);
        return 'none';
      } catch (error) {
        return (error as ShoalError).code;
      }
    })();
    expect(code).toBe('SHOAL_STORAGE_VERSION');
    expect(Buffer.from(engine.get(key)!)).toEqual(newer);
    expect(ShoalError.name).toBe('ShoalError');
  });
});

describe('keys of ranges', () => {
  it('are as they were for small ids, and keep large ones apart', () => {
    const hex = (range: number) => localKey(new ByteWriter(), 0x72, range, 0x63).view().toString('hex');
    expect(hex(1)).toBe('4c720000000163');
    const ids = [1, 2 ** 32 - 2, 2 ** 32 - 1, 2 ** 32, 2 ** 32 + 1, 2 ** 53 - 2];
    const all = ids.map(hex);
    expect(new Set(all).size).toBe(ids.length);
    for (const one of all)
      for (const other of all) if (one !== other) expect(other.startsWith(one.slice(0, -2))).toBe(false);
  });
});
