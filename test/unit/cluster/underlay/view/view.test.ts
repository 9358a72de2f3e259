import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { GoneReason, HostRecord, Message } from '../../../../../src/cluster/underlay/message.js';
import { cases } from '../../../../support/seed.js';
import { Harness, record } from '../../../../support/unit/cluster/underlay/harness.js';

const B = record('b').id;

const alive = (changes: Partial<HostRecord> = {}, name = 'b'): Message => ({
  kind: 'alive',
  record: record(name, changes),
});
const suspect = (incarnation = 0, by = 3): Message => ({ kind: 'suspect', id: B, incarnation, by });
const gone = (incarnation = 0, reason: GoneReason = 'failed'): Message => ({
  kind: 'gone',
  id: B,
  incarnation,
  reason,
  by: 3,
});

/** Harness with b, c and d in the view; d is who speaks. */
const known = () => new Harness().know('b', 'c', 'd');

describe('reports about a host (SWIM, section 4.2)', () => {
  it('suspicion, then refutation by a higher incarnation', () => {
    const harness = known();
    harness.hear('d', suspect());
    expect(harness.takeEvents()).toEqual(['suspected b@0']);
    harness.hear('d', alive());
    expect(harness.view()).toContain('(b@0)');
    harness.hear('d', alive({ incarnation: 1 }));
    expect(harness.takeEvents()).toEqual(['trusted b@1']);
    harness.hear('d', suspect(0));
    expect(harness.takeEvents()).toEqual([]);
    harness.run(500);
    expect(harness.view()).toContain('b@1');
  });

  it('a rumour is passed on, a known one is not begun again', () => {
    const harness = known();
    harness.hear('d', alive({}, 'e')).run(400);
    expect(harness.take()).toContain('b -> alive e@0');
    harness.run(10_000).take();
    harness.hear('d', alive({}, 'e')).run(5_000);
    expect(harness.take().filter(line => line.includes('alive e'))).toEqual([]);
  });

  it('a rumour rides in the space that is left in an answer', () => {
    const harness = known();
    harness.hear('d', alive({}, 'e'));
    harness.take();
    harness.hear('b', { kind: 'ping', sequence: 9, target: 1, suspected: -1 });
    expect(harness.take()).toEqual(expect.arrayContaining(['b -> ack a', 'b -> alive e@0']));
  });

  it('this host renews itself when its record has vanished from the host map', () => {
    const harness = known();
    const dropped = [1, 1, 1];
    harness.hear('d', { kind: 'crdt', map: '', message: { kind: 'delta', seq: 2, entries: [], dropped } });
    expect(harness.machine.self.incarnation).toBe(1);
    harness.run(1_000);
    expect(harness.take()).toContain('b -> alive a@1');
  });

  it('this host contradicts what is said of itself, at the incarnation that was claimed and one more', () => {
    const harness = known();
    harness.hear('d', { kind: 'suspect', id: 1, incarnation: 7, by: 3 });
    expect(harness.take()).toContain('d -> alive a@8');
    harness.hear('d', { kind: 'gone', id: 1, incarnation: 8, reason: 'failed', by: 3 });
    expect(harness.take()).toContain('d -> alive a@9');
    harness.hear('d', { kind: 'suspect', id: 1, incarnation: 8, by: 3 });
    expect(harness.machine.self.incarnation).toBe(9);
    expect(harness.machine.counters.refutations).toBe(2);
  });

  it('a leap of the incarnation is a lie', () => {
    const harness = known();
    harness.hear('d', suspect(4_000_000), gone(4_000_000), alive({ incarnation: 4_000_000 }));
    harness.hear('d', { kind: 'suspect', id: 1, incarnation: 4_000_000_000, by: 3 });
    expect(harness.takeEvents()).toEqual([]);
    expect(harness.machine.self.incarnation).toBe(0);
  });

  it('a change of the record is one event', () => {
    const harness = known();
    harness.hear('d', alive({ incarnation: 1, agents: ['x'] }));
    harness.hear('c', alive({ incarnation: 1, agents: ['x'] }));
    expect(harness.takeEvents()).toEqual(['updated b@1']);
  });

  it('an own change is told to others', () => {
    const harness = known();
    harness.machine.setAgents(['z', 'y']);
    harness.run(200);
    expect(harness.take()).toContain('b -> alive a@1');
    expect(harness.machine.self.agents).toEqual(['y', 'z']);
  });
});

describe('the time-out of a suspicion (Lifeguard, section 4.2)', () => {
  /** Milliseconds until b is gone, when so many more accuse it half a second after the first. */
  function lastsMs(confirmations: number): number {
    const harness = new Harness().know('b', 'c', 'd', 'e', 'f');
    harness.hear('d', suspect(0, 20));
    harness.run(500);
    for (let by = 21; by < 21 + confirmations; by++) harness.hear('d', suspect(0, by), suspect(0, by));
    const startMs = harness.nowMs - 500;
    while (harness.view().includes('(b@0)') && harness.nowMs < startMs + 60_000) {
      // All answer pings, so that no probe of this host confirms the suspicion at hand.
      for (const name of ['b', 'c', 'd', 'e', 'f']) {
        const { id } = record(name);
        harness.hear(name, { kind: 'ack', sequence: harness.sequence, target: id });
      }
      harness.run(100);
    }
    return harness.nowMs - startMs;
  }

  it('is shortened by each that confirms, the first most of all', () => {
    const [alone, one, two, three] = [lastsMs(0), lastsMs(1), lastsMs(2), lastsMs(3)];
    // 4 intervals at the least, six times that at most; one of two possible confirmations takes log 2 / log 3 off.
    expect([alone, one, two, three].map(ms => Math.floor(ms / 1_000))).toEqual([24, 11, 4, 4]);
  });

  it('ends in one event, one rumour, and a notice to the host', () => {
    const harness = known();
    harness.hear('d', suspect(0, 20), suspect(0, 21), suspect(0, 22));
    expect(harness.takeEvents()).toEqual(['suspected b@0']);
    harness.runUntil('notice b@0 failed');
    const events = harness.takeEvents().filter(line => line.includes('b@'));
    expect(events).toEqual(['gone b@0 failed']);
    harness.run(1_000);
    expect(harness.take()).toContain('d -> gone b@0 failed by a');
    harness.hear('d', gone(), suspect(), alive());
    harness.run(30_000);
    expect(harness.takeEvents().filter(line => line.includes('b@'))).toEqual([]);
    expect(harness.machine.lostHosts().map(({ record: { name } }) => name)).toContain('b');
  });

  it('does not end before the suspect was reminded', () => {
    const harness = known();
    harness.hear('d', suspect(0, 20), suspect(0, 21), suspect(0, 22));
    harness.take();
    harness.runUntil('notice b');
    const harness2 = known();
    harness2.hear('d', suspect(0, 20), suspect(0, 21), suspect(0, 22)).take();
    harness2.run(harness.nowMs - harness2.nowMs - 400);
    expect(harness2.take().filter(line => line === 'b -> ping b suspected@0').length).toBeGreaterThanOrEqual(
      2,
    );
  });

  it('from a partition is refuted if the suspect becomes reachable just before the end', () => {
    // Among so many hosts, the round of probes does not reach the suspect in time.
    const suspecting = () =>
      new Harness()
        .know(...'bcdefghijklmnopqrstuvwxyz')
        .hear('d', suspect(0, 20), suspect(0, 21), suspect(0, 22));
    const endMs = suspecting().runUntil('notice b').nowMs;
    const harness = suspecting().run(endMs - 1_000);
    harness.take();
    expect(harness.run(900).take()).toContain('b -> ping b suspected@0');
    harness.hear('b', alive({ incarnation: 1 })).run(200);
    expect(harness.view().split(' ')).toContain('b@1');
  });

  it('is confirmed by a host whose reminder gets no answer', () => {
    const others = 'cdefghijklmno'.split('');
    const harness = new Harness(2).know('b', ...others);
    harness.hear('d', suspect(0, 20)).take();
    for (let at = 0; at < 70; at++) {
      for (const name of others)
        harness.hear(name, { kind: 'ack', sequence: harness.sequence, target: record(name).id });
      harness.run(100);
    }
    const said = harness.take();
    expect(harness.machine.counters.probeFailures).toBe(0);
    expect(said).toContain('b -> ping b suspected@0');
    expect(said.filter(line => line.endsWith('suspect b@0 by a')).length).toBeGreaterThan(0);
  });

  it('a suspect that is heard is told so', () => {
    const harness = known();
    harness.hear('d', suspect()).take();
    harness.hear('b', { kind: 'ack', sequence: 99, target: B });
    expect(harness.take()).toContain('b -> suspect b@0 by a');
  });
});

describe('a host that is gone', () => {
  it('by the word of others is but a suspect while it is heard here: they may have been cut off from it', () => {
    const harness = known();
    harness.hear('b', { kind: 'ack', sequence: 99, target: B }).run(500).take();
    harness.takeEvents();
    harness.hear('d', gone());
    expect(harness.takeEvents()).toEqual(['suspected b@0']);
    expect(harness.take()).toContain('b -> suspect b@0 by a');
    harness.hear('b', alive({ incarnation: 1 }));
    expect(harness.takeEvents()).toEqual(['trusted b@1']);
    harness.hear('d', gone(1, 'left'));
    expect(harness.takeEvents()).toEqual(['gone b@1 left']);
  });

  it('is taken back at a higher incarnation only, and is told so once a second', () => {
    const harness = known();
    harness.hear('d', gone()).take();
    harness.takeEvents();
    harness.hear('b', { kind: 'ping', sequence: 5, target: 1, suspected: -1 });
    expect(harness.take()).toContain('b -> notice b@0 failed');
    harness.hear('b', { kind: 'ping', sequence: 6, target: 1, suspected: -1 });
    expect(harness.take().filter(line => line.includes('notice'))).toEqual([]);
    harness.hear('d', alive());
    expect(harness.takeEvents()).toEqual([]);
    harness.packet(record('b', { incarnation: 1 }), [
      {
        kind: 'join',
        record: record('b', { incarnation: 1 }),
        expected: 1,
        reply: true,
        environment: 'test',
      },
    ]);
    expect(harness.takeEvents()).toEqual(['joined b@1']);
    expect(harness.take()).toContain('b -> join a@0 to b');
    expect(harness.machine.counters.heals).toBe(1);
    expect(harness.machine.lostHosts()).toEqual([]);
  });

  it('is reported as gone to a host that still considers it alive', () => {
    const harness = known();
    harness.hear('d', gone(0, 'left')).take();
    harness.hear('c', suspect());
    expect(harness.take()).toContain('c -> gone b@0 left by a');
  });

  it('is reported as gone to a host that has missed its leave and asks for a probe', () => {
    const harness = known();
    harness.hear('d', gone(0, 'left')).take();
    const { address } = record('b');
    harness.hear('c', { kind: 'ping-request', sequence: 5, target: B, address, nackAfterMs: 400 });
    expect(harness.take()).toContain('c -> gone b@0 left by a');
  });

  it('left: no healing, no notice, and told apart from failure', () => {
    const harness = known();
    harness.hear('d', gone(0, 'left'));
    expect(harness.takeEvents()).toEqual(['gone b@0 left']);
    expect(harness.machine.lostHosts()).toEqual([]);
    harness.take();
    harness.hear('b', { kind: 'ping', sequence: 5, target: 1, suspected: -1 });
    expect(harness.take().filter(line => line.includes('notice'))).toEqual([]);
  });

  it('failed at first, said goodbye as it turns out: it is not looked for any more', () => {
    const harness = known();
    harness.hear('d', gone());
    expect(harness.machine.lostHosts()).toHaveLength(1);
    harness.hear('d', gone(0, 'left'));
    expect(harness.machine.lostHosts()).toHaveLength(0);
    expect(harness.takeEvents()).toEqual(['gone b@0 failed']);
  });
});

describe('two identities at one address', () => {
  const later = record('e', { address: 'b:4800', startedMs: record('b').startedMs + 1 });

  it('the earlier one is gone at once', () => {
    const harness = known();
    harness.hear('d', { kind: 'alive', record: later });
    expect(harness.takeEvents()).toEqual(['gone b@0 replaced', 'joined e@0']);
    harness.hear('d', alive());
    expect(harness.takeEvents()).toEqual([]);
    expect(harness.machine.lostHosts()).toEqual([]);
  });

  it('also when it is heard of second', () => {
    const harness = new Harness().know('d');
    harness.hear('d', { kind: 'alive', record: later });
    harness.hear('d', alive());
    expect(harness.takeEvents()).toEqual(['joined e@0']);
    expect(harness.view()).toBe('d@0 e@0');
  });

  it('a ping that finds somebody else is proof', () => {
    const harness = new Harness().know('b');
    harness.runUntil('ping b');
    harness.packet(later, [{ kind: 'mistaken', sequence: harness.sequence, target: B }]);
    expect(harness.takeEvents()).toEqual(['gone b@0 replaced']);
  });

  it('an older identity of this very address is gone; a later one makes this host show that it lives', () => {
    const harness = known();
    const own = harness.machine.self;
    harness.hear('d', { kind: 'alive', record: record('e', { address: own.address, startedMs: 1 }) });
    expect(harness.takeEvents()).toEqual([]);
    expect(harness.machine.self).toEqual(own);
    harness.run(200);
    expect(harness.take()).toContain('d -> gone e@0 replaced by a');
    const rival = record('f', { address: own.address, startedMs: own.startedMs + 5 });
    harness.hear('d', { kind: 'alive', record: rival });
    expect(harness.machine.self).toMatchObject({ incarnation: 1, startedMs: own.startedMs + 6 });
    expect(harness.view()).toBe('b@0 c@0 d@0');
  });

  it('the one with the wrong clock is told which host has replaced it', () => {
    const harness = known();
    harness.hear('d', { kind: 'alive', record: later }).take();
    harness.hear('b', { kind: 'ping', sequence: 5, target: 1, suspected: -1 });
    expect(harness.take()).toEqual(expect.arrayContaining(['b -> notice b@0 replaced', 'b -> alive e@0']));
  });
});

describe('the order of arrival', () => {
  const reasons: readonly GoneReason[] = ['failed', 'left', 'replaced', 'evicted'];
  const report = fc.oneof(
    fc.record({ kind: fc.constant('alive' as const), incarnation: fc.nat(4) }),
    fc.record({
      kind: fc.constant('gone' as const),
      incarnation: fc.nat(4),
      reason: fc.constantFrom(...reasons),
    }),
  );
  const toMessage = (one: { kind: 'alive' | 'gone'; incarnation: number; reason?: GoneReason }) =>
    one.kind === 'alive'
      ? alive({ incarnation: one.incarnation })
      : gone(one.incarnation, one.reason ?? 'failed');

  function endState(messages: readonly Message[]): string {
    const harness = new Harness().know('d');
    for (const message of messages) harness.hear('d', message);
    harness.take();
    // The notice to a gone host reveals its tombstone.
    harness.run(10_000).take();
    harness.hear('b', { kind: 'ping', sequence: 1, target: 1, suspected: -1 });
    return `${harness.view()} ${harness.take().filter(line => line.includes('notice'))}`;
  }

  it('does not matter for who is in the view and who is gone for which reason', async () => {
    await fc.assert(
      fc.property(
        fc
          .array(report, { minLength: 2, maxLength: 6 })
          .chain(reports =>
            fc.tuple(
              fc.constant(reports),
              fc.shuffledSubarray(reports, { minLength: reports.length, maxLength: reports.length }),
            ),
          ),
        ([reports, shuffled]) => {
          expect(endState(shuffled.map(toMessage))).toBe(endState(reports.map(toMessage)));
        },
      ),
      { numRuns: cases(60) },
    );
  });

  it('does not matter for suspicion of a host that is in the view', async () => {
    const step = fc.tuple(fc.boolean(), fc.nat(4));
    const say = ([isSuspect, incarnation]: [boolean, number]) =>
      isSuspect ? suspect(incarnation) : alive({ incarnation });
    await fc.assert(
      fc.property(
        fc.shuffledSubarray([0, 1, 2, 3, 4, 5]),
        fc.array(step, { minLength: 6, maxLength: 6 }),
        (order, steps) => {
          const view = (list: readonly [boolean, number][]) => {
            const harness = new Harness().know('b', 'd');
            for (const one of list) harness.hear('d', say(one));
            return harness.view();
          };
          const chosen = order.map(at => steps[at]!);
          expect(view(chosen)).toBe(view([...chosen].sort((x, y) => x[1] - y[1])));
        },
      ),
      { numRuns: cases(60) },
    );
  });

  it('events replayed give the view', async () => {
    const message = fc.oneof(
      report.map(toMessage),
      fc.nat(4).map(incarnation => suspect(incarnation)),
      fc.nat(3).map(startedMs => alive({ startedMs }, 'e')),
      fc.constant<Message>({ kind: 'alive', record: record('f', { address: 'b:4800', startedMs: 9e12 }) }),
    );
    await fc.assert(
      fc.property(fc.array(message, { maxLength: 12 }), messages => {
        const harness = new Harness();
        const seen = new Map<string, string>();
        for (const one of messages) {
          harness.hear('d', one);
          for (const line of harness.takeEvents()) {
            const [kind, host] = line.split(' ') as [string, string];
            const name = host[0]!;
            if (kind === 'joined') expect(seen.has(name)).toBe(false);
            else expect(seen.has(name)).toBe(true);
            if (kind === 'gone') seen.delete(name);
            else if (kind === 'suspected') seen.set(name, `(${host})`);
            else if (kind === 'updated' && seen.get(name)!.startsWith('(')) seen.set(name, `(${host})`);
            else seen.set(name, host);
          }
        }
        expect([...seen.values()].sort().join(' ')).toBe(harness.view());
      }),
      { numRuns: cases(60) },
    );
  });
});
