import { describe, expect, it } from 'vitest';
import type { HostId } from '../../../../../src/cluster/underlay/message.js';
import { SEED } from '../../../../support/seed.js';
import { Harness, record } from '../../../../support/unit/cluster/underlay/harness.js';

const B = record('b').id;
const C = record('c').id;

const ack = (harness: Harness, target: HostId) =>
  ({ kind: 'ack', sequence: harness.sequence, target }) as const;
const nack = (harness: Harness, target: HostId) =>
  ({ kind: 'nack', sequence: harness.sequence, target }) as const;

/** Keeps the messages about probes and drops the gossip. */
const probing = (lines: readonly string[]) => lines.filter(line => /ping|ack|mistaken/.test(line));

describe('a probe (SWIM, section 3.1)', () => {
  it('is over with a direct ack', () => {
    const harness = new Harness().know('b');
    harness.runUntil('ping b');
    expect(harness.take()).toEqual(['b -> ping b']);
    harness.nowMs += 20;
    harness.hear('b', ack(harness, B));
    harness.run(979);
    expect(harness.take()).toEqual([]);
    expect(harness.machine.hosts()[1]).toMatchObject({ roundTripMs: 20, oneWay: false });
    harness.run(1);
    expect(harness.take()).toEqual(['b -> ping b']);
    expect(harness.machine.counters).toMatchObject({ probes: 2, probeFailures: 0, indirectProbes: 0 });
  });

  it('goes through others, and by the stream, after the time-out; an ack through a relay is as good', () => {
    const harness = new Harness().know('b', 'c');
    harness.runUntil('ping b');
    expect(probing(harness.take())).toEqual(['b -> ping b']);
    harness.run(499);
    expect(probing(harness.take())).toEqual([]);
    harness.run(1);
    expect(probing(harness.take())).toEqual(['b -> ping b', 'b => ping b', 'c -> ping-request b']);
    harness.hear('c', ack(harness, B));
    harness.run(999);
    expect(harness.takeEvents().filter(line => line.includes('b@'))).toEqual([]);
  });

  it('suspects the target when nothing helps, and tells it so by the path that arrives', () => {
    const harness = new Harness().know('b');
    harness.runUntil('ping b').run(999);
    expect(harness.takeEvents()).toEqual([]);
    harness.take();
    harness.run(1);
    expect(harness.takeEvents()).toEqual(['suspected b@0']);
    const said = harness.take();
    expect(said).toContain('b => suspect b@0 by a');
    expect(said).toContain('b -> ping b suspected@0');
  });

  it('waits longer where answers take long, and goes on probing meanwhile', () => {
    const harness = new Harness().know('b', 'c');
    for (let probes = 0; probes < 40; probes++) {
      harness.runUntil(' -> ping ');
      const target = record(harness.take()[0]!.at(-1)!).id;
      harness.run(400).hear(target === B ? 'b' : 'c', ack(harness, target));
      harness.run(1).take();
    }
    harness.takeEvents();
    harness.runUntil('-> ping b');
    const { sequence } = harness;
    harness.run(599);
    expect(probing(harness.take())).toEqual(['b -> ping b']);
    harness.run(1);
    expect(probing(harness.take())).toEqual(['b -> ping b', 'b => ping b', 'c -> ping-request b']);
    harness.run(401);
    expect(probing(harness.take())).toHaveLength(1);
    harness.hear('c', { kind: 'ack', sequence, target: B });
    harness.run(900);
    expect(harness.takeEvents()).not.toContain('suspected b@0');
  });

  it('takes nothing for an answer that was not asked for', () => {
    const harness = new Harness().know('b');
    harness.runUntil('ping b');
    harness.hear('b', { kind: 'ack', sequence: harness.sequence + 1, target: B });
    harness.hear('b', { kind: 'ack', sequence: harness.sequence, target: C });
    harness.run(1_000);
    expect(harness.takeEvents()).toEqual(['suspected b@0']);
  });

  it('asks every host within two rounds', () => {
    const harness = new Harness().know('b', 'c', 'd', 'e', 'f');
    const asked = new Set<string>();
    for (let probes = 0; probes < 10; probes++) {
      harness.runUntil('ping ');
      const [line] = harness.take();
      const target = line!.at(-1)!;
      asked.add(target);
      harness.hear(target, ack(harness, record(target).id));
      harness.run(1);
    }
    expect([...asked].sort()).toEqual(['b', 'c', 'd', 'e', 'f']);
  });

  it('sees a link that works in one direction only', () => {
    const harness = new Harness().know('b', 'c');
    for (let rounds = 0; rounds < 8; rounds++) {
      harness.runUntil('ping ');
      const target = harness.take()[0]!.at(-1)!;
      harness.hear('b', { kind: 'ping', sequence: 9, target: 1, suspected: -1 });
      if (target === 'c') harness.hear('c', ack(harness, C));
      else {
        harness.run(500);
        harness.hear('c', ack(harness, B));
      }
      harness.run(2);
      harness.take();
    }
    expect(harness.machine.hosts().map(({ record: { name }, oneWay }) => [name, oneWay])).toEqual([
      ['a', false],
      ['b', true],
      ['c', false],
    ]);
  });
});

describe('being probed', () => {
  it('is answered to the address that the requester advertises, else where the datagram came from', () => {
    const harness = new Harness().know('b');
    const ping = { kind: 'ping', sequence: 7, target: 1, suspected: -1 } as const;
    harness.packet(record('b'), [ping], 'datagram', 'test', 'nat:1');
    expect(harness.take()).toContain('b -> ack a');
    harness.packet(record('c'), [ping], 'datagram', 'test', 'nat:2');
    expect(harness.take()).toContain('nat:2 -> ack a');
    harness.packet(record('d'), [ping], 'stream', 'test', 'd:51234');
    expect(harness.take()).toEqual([]);
  });

  it('for somebody else is answered with mistaken', () => {
    const harness = new Harness().know('b');
    harness.hear('b', { kind: 'ping', sequence: 7, target: C, suspected: -1 });
    expect(harness.take()).toEqual(['b -> mistaken c']);
  });

  it('while suspected is answered with a higher incarnation, and costs health (buddy piggyback)', () => {
    const harness = new Harness().know('b');
    harness.hear('b', { kind: 'ping', sequence: 7, target: 1, suspected: 0 });
    expect(harness.take()).toEqual(expect.arrayContaining(['b -> ack a', 'b -> alive a@1']));
    expect(harness.machine.self.incarnation).toBe(1);
    expect(harness.machine.healthScore()).toBe(1);
    expect(harness.machine.counters.refutations).toBe(1);
    harness.hear('b', { kind: 'ping', sequence: 8, target: 1, suspected: 0 });
    expect(harness.machine.self.incarnation).toBe(1);
  });
});

describe('a suspicion of others', () => {
  it('is looked into by a few hosts at once, all in a small cluster', { tags: 'long' }, () => {
    const confirmers = (hosts: number) => {
      let count = 0;
      for (let seed = SEED; seed < SEED + 40; seed++) {
        const harness = new Harness(seed).know('b', 'c');
        for (let at = 3; at < hosts; at++) {
          const other = record('c', { id: 1_000 + at, name: `x${at}`, address: `x${at}:4800` });
          harness.hear('c', { kind: 'alive', record: other });
        }
        harness.runUntil(' ping ');
        harness.hear('c', { kind: 'suspect', id: B, incarnation: 0, by: 20 }).take();
        harness.run(1_000);
        if (harness.take().includes('b -> ping b suspected@0')) count += 1;
      }
      return count;
    };
    expect(confirmers(4)).toBe(40);
    expect(confirmers(100)).toBeLessThan(12);
  });
});

describe('a relay (Lifeguard, section 4.1)', () => {
  const request = {
    kind: 'ping-request',
    sequence: 70,
    target: C,
    address: 'c:4800',
    nackAfterMs: 400,
  } as const;

  it('passes an ack on to the requester', () => {
    const harness = new Harness().know('b', 'c');
    harness.take();
    harness.hear('b', request);
    expect(probing(harness.take())).toEqual(['c -> ping c']);
    harness.hear('c', ack(harness, C));
    expect(probing(harness.take())).toEqual(['b -> ack c']);
    harness.run(400);
    expect(harness.take().filter(line => line.includes('nack'))).toEqual([]);
  });

  it('says nack in time when it heard nothing', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('b', request).run(399);
    expect(harness.take().filter(line => line.includes('nack'))).toEqual([]);
    harness.run(1);
    expect(harness.take()).toContain('b -> nack c');
  });

  it('passes on that somebody else lives there, and draws its own conclusion', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('b', request);
    harness.packet(record('d', { address: 'c:4800' }), [
      { kind: 'mistaken', sequence: harness.sequence, target: C },
    ]);
    expect(harness.take()).toContain('b -> mistaken c');
    expect(harness.takeEvents()).toEqual(['gone c@0 replaced']);
  });
});

describe('local health', () => {
  it('does not suffer when the relays say nack: it is the target that is silent', () => {
    const harness = new Harness().know('b', 'c');
    harness.runUntil('ping b').run(500);
    harness.hear('c', nack(harness, B));
    harness.run(500);
    expect(harness.takeEvents()).toEqual(['suspected b@0']);
    expect(harness.machine.healthScore()).toBe(0);
  });

  it('suffers from nacks that are missing, and stretches interval and time-out', () => {
    const harness = new Harness().know('b', 'c', 'd', 'e');
    harness.runUntil('ping ');
    const target = harness.take()[0]!.at(-1)!;
    harness.run(500);
    expect(probing(harness.take())).toHaveLength(5);
    const relay = target === 'b' ? 'c' : 'b';
    harness.hear(relay, nack(harness, record(target).id));
    harness.run(500);
    expect(harness.machine.healthScore()).toBe(1);
    harness.take();
    harness.run(999);
    expect(probing(harness.take())).toEqual([]);
    // By both paths, and through the two that are not suspected themselves.
    harness.run(1);
    expect(probing(harness.take())).toHaveLength(4);
  });

  it('suffers from a probe that fails without relays, up to a limit, and recovers with each success', () => {
    const harness = new Harness().know('b');
    for (let failures = 0; failures < 30; failures++) {
      harness.runUntil('ping b');
      harness.take();
      harness.run(500);
      // It says itself that it lives, so it is not taken for dead, but it answers no pings.
      const { incarnation } = harness.machine.hosts()[1]!.record;
      harness.hear('b', { kind: 'alive', record: record('b', { incarnation: incarnation + 1 }) });
      harness.take();
    }
    expect(harness.machine.healthScore()).toBe(8);
    harness.runUntil('b -> ping b');
    harness.hear('b', ack(harness, B));
    expect(harness.machine.healthScore()).toBe(7);
  });
});

describe('a host that was not awake', () => {
  it('accuses nobody for what it did not hear', () => {
    const harness = new Harness().know('b');
    harness.runUntil('ping b');
    harness.nowMs += 10_000;
    harness.machine.tick();
    harness.collect();
    expect(harness.takeEvents()).toEqual([]);
    expect(harness.machine.healthScore()).toBe(1);
    expect(probing(harness.take()).at(-1)).toBe('b -> ping b');
  });

  it('gives those under suspicion the time that it slept', () => {
    const harness = new Harness().know('b', 'c');
    harness.hear('c', { kind: 'suspect', id: B, incarnation: 0, by: C });
    harness.run(1_000);
    harness.nowMs += 60_000;
    harness.machine.tick();
    harness.collect();
    harness.run(2_500);
    expect(harness.view()).toContain('(b@0)');
    harness.hear('b', { kind: 'alive', record: record('b', { incarnation: 1 }) });
    expect(harness.view()).toContain('b@1');
  });
});
