import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  type Attempt,
  CALL_KIND,
  KvClient,
  type NotDone,
} from '../../../../../src/storage/kv/client/client.js';
import { RangeCache, type RangeLocation } from '../../../../../src/storage/kv/client/range-cache.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { cases } from '../../../../support/seed.js';
import { between } from '../../../../support/unit/storage/kv/balance/model.js';

const NOTHING = new Uint8Array();
const KEY = Buffer.from('ab');

function location(more: Partial<RangeLocation> = {}): RangeLocation {
  const boundary = between('a', 'b');
  return {
    range: 1,
    epoch: 1,
    boundary,
    keySpaceId: 7,
    isEmpty: false,
    term: 1,
    leader: 1,
    stores: [1, 2, 3],
    ...more,
  };
}

type Ending =
  { readonly kind: 'done'; readonly output: Uint8Array | undefined } | { readonly kind: NotDone | 'unknown' };

class Fixture {
  nowMs = 0;
  readonly route = new RangeCache();
  readonly sent: { readonly store: number; readonly attempt: Attempt }[] = [];
  takes = true;
  readonly endings: Ending[] = [];
  readonly client: KvClient;

  constructor(draw: () => number = () => 0, callsMax = 100) {
    this.route.correct(location());
    this.client = new KvClient(
      9,
      this.route,
      {
        send: (store, attempt) => {
          if (this.takes) this.sent.push({ store, attempt });
          return this.takes;
        },
      },
      { clock: { monotonicMs: () => this.nowMs }, random: { u32: draw } },
      { callsMax, retryMinMs: 5, retryMaxMs: 500 },
    );
  }

  ask(ask: number = CALL_KIND.MUTATE, deadlineMs = 1000): boolean {
    return this.client.call(ask, KEY, Buffer.from('x'), deadlineMs, {
      done: output => this.endings.push({ kind: 'done', output }),
      notDone: kind => this.endings.push({ kind }),
      unknown: () => this.endings.push({ kind: 'unknown' }),
    });
  }

  /** Advances the clock, by default to the client's next deadline, and ticks. */
  pass(toMs = this.client.nextDeadlineMs): void {
    this.nowMs = Math.max(this.nowMs, toMs);
    this.client.tick();
  }

  last(): { readonly store: number; readonly attempt: Attempt } {
    return this.sent.at(-1)!;
  }
}

describe('KvClient', () => {
  it('ends all calls when it is closed, and reports whether each may have been applied', () => {
    const fixture = new Fixture();
    fixture.ask();
    fixture.ask(CALL_KIND.QUERY);
    fixture.takes = false;
    fixture.ask();
    fixture.client.close();
    expect(fixture.endings.map(({ kind }) => kind)).toEqual(['unknown', 'deadline', 'deadline']);
    expect([fixture.client.size, fixture.client.nextDeadlineMs]).toEqual([0, Number.POSITIVE_INFINITY]);
  });

  it('asks the leader of the key’s range and hands on what it says', () => {
    const fixture = new Fixture();
    expect(fixture.ask()).toBe(true);
    expect(fixture.last()).toMatchObject({
      store: 1,
      attempt: { range: 1, epoch: 1, session: 9, sequence: 1, callKind: CALL_KIND.MUTATE },
    });
    fixture.client.onResponse(1, 1, OUTCOME.DONE, Buffer.from('y'));
    expect(fixture.endings).toEqual([{ kind: 'done', output: Buffer.from('y') }]);
    expect(fixture.client.size).toBe(0);
    fixture.pass(2000);
    expect(fixture.endings.length).toBe(1);
  });

  it('follows a correction, under the same number', () => {
    const fixture = new Fixture();
    fixture.ask();
    const locations = [location({ term: 2, leader: 3 })];
    fixture.client.onResponse(1, 1, OUTCOME.NOT_LEADER, NOTHING, locations);
    fixture.pass();
    expect(fixture.last()).toMatchObject({ store: 3, attempt: { sequence: 2 } });
    const halves = [
      location({ boundary: between('a', 'aa'), epoch: 2, term: 2, leader: 3 }),
      location({ range: 2, boundary: between('aa', 'b'), epoch: 2, leader: 2 }),
    ];
    fixture.client.onResponse(3, 2, OUTCOME.WRONG_RANGE, NOTHING, halves);
    fixture.pass();
    expect(fixture.last()).toMatchObject({ store: 2, attempt: { range: 2, epoch: 2, sequence: 3 } });
  });

  it.each([OUTCOME.WRONG_RANGE, OUTCOME.MERGING, OUTCOME.NOT_LEADER, OUTCOME.OVERLOADED])(
    'after nothing but outcome %i it is certain that nothing was done',
    outcome => {
      const fixture = new Fixture();
      fixture.ask();
      for (let i = 0; i < 40 && fixture.endings.length === 0; i++) {
        fixture.client.onResponse(1, fixture.last().attempt.sequence, outcome, NOTHING);
        fixture.pass();
      }
      expect(fixture.endings).toEqual([{ kind: 'deadline' }]);
      // 5 ms doubled up to 500 ms, each at least halved by chance.
      expect(fixture.sent.length).toBeLessThan(14);
    },
  );

  it('reports unknown for a command that may have been applied, and never for a query', () => {
    const lost = (ask: number) => {
      const fixture = new Fixture();
      fixture.ask(ask);
      fixture.client.lost(1, () => true);
      fixture.takes = false;
      fixture.pass(1000);
      return fixture.endings;
    };
    expect(lost(CALL_KIND.MUTATE)).toEqual([{ kind: 'unknown' }]);
    expect(lost(CALL_KIND.QUERY)).toEqual([{ kind: 'deadline' }]);
  });

  it('stays uncertain when a later attempt is refused', () => {
    const fixture = new Fixture();
    fixture.ask();
    fixture.client.onResponse(1, 1, OUTCOME.UNKNOWN, NOTHING);
    fixture.pass();
    fixture.client.onResponse(1, 1, OUTCOME.REFUSED, NOTHING);
    expect(fixture.endings).toEqual([{ kind: 'unknown' }]);
  });

  it('keeps its number from when it may have been done', () => {
    const fixture = new Fixture();
    fixture.ask();
    fixture.client.onResponse(1, 1, OUTCOME.NOT_LEADER, NOTHING);
    fixture.pass();
    fixture.client.onResponse(1, 2, OUTCOME.UNKNOWN, NOTHING);
    fixture.pass();
    fixture.client.onResponse(1, 2, OUTCOME.NOT_LEADER, NOTHING);
    fixture.pass();
    expect(fixture.sent.map(({ attempt }) => attempt.sequence)).toEqual([1, 2, 2, 2]);
  });

  it('ends a call whose sequence number the range has forgotten', () => {
    const fixture = new Fixture();
    fixture.ask();
    fixture.client.onResponse(1, 1, OUTCOME.FORGOTTEN, NOTHING);
    expect(fixture.endings).toEqual([{ kind: 'unknown' }]);
  });

  it('accepts a success from an abandoned attempt', () => {
    const fixture = new Fixture();
    fixture.ask();
    fixture.client.lost(1, () => true);
    fixture.client.onResponse(1, 1, OUTCOME.NOT_LEADER, NOTHING);
    fixture.client.onResponse(1, 1, OUTCOME.DONE, Buffer.from('late'));
    expect(fixture.endings).toEqual([{ kind: 'done', output: Buffer.from('late') }]);
  });

  it('reports a refusal if no attempt can have been applied', () => {
    const fixture = new Fixture();
    fixture.ask();
    fixture.client.onResponse(1, 1, OUTCOME.REFUSED, NOTHING);
    expect(fixture.endings).toEqual([{ kind: 'refused' }]);
  });

  it('waits for a route, and goes on as soon as there is one', () => {
    const fixture = new Fixture();
    fixture.route.correct(location({ boundary: between('a', 'aa'), epoch: 2 }));
    fixture.ask();
    expect(fixture.sent.length).toBe(0);
    fixture.pass(300);
    fixture.route.correct(
      location({ range: 2, boundary: between('aa', 'b'), epoch: 2, leader: 0, stores: [5] }),
    );
    fixture.client.rangesChanged();
    fixture.pass(300);
    expect(fixture.last()).toMatchObject({ store: 5, attempt: { range: 2 } });
  });

  it('retries at once at a new leader, but keeps its back-off for the old one', () => {
    const fixture = new Fixture();
    fixture.ask(CALL_KIND.MUTATE, 10_000);
    for (let tries = 0; tries < 10; tries++) {
      fixture.client.onResponse(1, fixture.last().attempt.sequence, OUTCOME.NOT_LEADER, NOTHING);
      fixture.pass();
    }
    fixture.client.onResponse(1, fixture.last().attempt.sequence, OUTCOME.NOT_LEADER, NOTHING);
    const sent = fixture.sent.length;
    fixture.route.correct(location({ term: 2, stores: [1, 2] }));
    fixture.client.rangesChanged();
    fixture.pass(fixture.nowMs + 1);
    expect(fixture.sent.length).toBe(sent);
    fixture.route.correct(location({ term: 3, leader: 2 }));
    fixture.client.rangesChanged();
    fixture.pass(fixture.nowMs + 1);
    expect(fixture.last()).toMatchObject({ store: 2, attempt: { sequence: 12 } });
    expect(fixture.sent.length).toBe(sent + 1);
  });

  it('says with each attempt which numbers have ended', () => {
    const fixture = new Fixture();
    for (let calls = 1; calls <= 4; calls++) fixture.ask(CALL_KIND.MUTATE, 10_000);
    expect(fixture.sent.map(({ attempt }) => attempt.lowest)).toEqual([1, 1, 1, 1]);
    fixture.client.onResponse(1, 1, OUTCOME.DONE, NOTHING);
    fixture.client.onResponse(1, 3, OUTCOME.DONE, NOTHING);
    fixture.ask();
    expect(fixture.last().attempt).toMatchObject({ sequence: 5, lowest: 2 });
    fixture.client.onResponse(1, 2, OUTCOME.DONE, NOTHING);
    fixture.client.onResponse(1, 4, OUTCOME.NOT_LEADER, NOTHING);
    fixture.pass();
    expect(fixture.last().attempt).toMatchObject({ sequence: 6, lowest: 5 });
  });

  it('takes no more than its bound', () => {
    const fixture = new Fixture(() => 0, 2);
    expect([fixture.ask(), fixture.ask(), fixture.ask()]).toEqual([true, true, false]);
    fixture.pass(1000);
    expect(fixture.endings.length).toBe(2);
    expect(fixture.ask(CALL_KIND.MUTATE, 2000)).toBe(true);
  });
});

describe('the answers of a KvClient', () => {
  /**
   * A store treats an attempt in one of four ways: 0 applies and answers, 1 applies and loses the answer, 2 refuses, 3
   * delays.
   */
  const step = fc.record({ what: fc.nat(3), late: fc.boolean() });

  it('are true: done was done once, not done never will be', async () => {
    await fc.assert(
      fc.property(
        fc.array(step, { maxLength: 40 }),
        fc.iterator(fc.nat(0xffff_ffff), { minLength: Infinity }),
        (steps, chance) => {
          const draw = chance[Symbol.iterator]();
          const fixture = new Fixture(() => draw.next().value!);
          const applied = new Set<number>();
          let times = 0;
          const apply = (sequence: number) => {
            if (applied.has(sequence)) return OUTCOME.DONE_BEFORE;
            applied.add(sequence);
            times++;
            return OUTCOME.DONE;
          };
          const held: Attempt[] = [];
          fixture.ask();
          let seen = 0;
          for (const { what, late } of steps) {
            if (fixture.endings.length > 0) break;
            if (fixture.sent.length > seen) {
              const { store, attempt } = fixture.sent[seen++]!;
              const { sequence } = attempt;
              if (what === 0) fixture.client.onResponse(store, sequence, apply(sequence), NOTHING);
              else if (what === 1) {
                apply(sequence);
                fixture.client.lost(store, () => true);
              } else if (what === 2) fixture.client.onResponse(store, sequence, OUTCOME.NOT_LEADER, NOTHING);
              else {
                held.push(attempt);
                if (late) fixture.client.lost(store, () => true);
                else fixture.client.onResponse(store, sequence, OUTCOME.UNKNOWN, NOTHING);
              }
            }
            fixture.pass();
          }
          while (fixture.endings.length === 0) fixture.pass(fixture.nowMs + 100);
          const [ending] = fixture.endings;
          if (ending!.kind === 'done') expect(times).toBe(1);
          // The delayed attempts are applied after all.
          for (const { sequence } of held) apply(sequence);
          expect(times).toBeLessThanOrEqual(1);
          if (ending!.kind === 'deadline' || ending!.kind === 'refused') expect(times).toBe(0);
          expect(fixture.endings.length).toBe(1);
        },
      ),
      { numRuns: cases(200) },
    );
  });
});
