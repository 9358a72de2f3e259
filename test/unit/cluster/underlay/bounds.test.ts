import { describe, expect, it } from 'vitest';
import { REFUSALS_MAX } from '../../../../src/cluster/underlay/admission/refusals.js';
import { LOST_MAX } from '../../../../src/cluster/underlay/joins/healer.js';
import { SEEDS_MAX } from '../../../../src/cluster/underlay/joins/seeds.js';
import type { Message } from '../../../../src/cluster/underlay/message.js';
import { DATAGRAM_BUDGET_BYTES } from '../../../../src/cluster/underlay/outbox.js';
import { Pace } from '../../../../src/cluster/underlay/pace.js';
import { MEMBERS_MAX, TOMBSTONES_MAX } from '../../../../src/cluster/underlay/view/members.js';
import { RUMOURS_MAX } from '../../../../src/cluster/underlay/view/rumours.js';
import { environmentHash } from '../../../../src/cluster/underlay/wire/environment.js';
import { Harness, record } from '../../../support/unit/cluster/underlay/harness.js';

const other = (at: number) =>
  record('b', { id: 1_000 + at, name: `x${at}`, address: `x${at}:1`, startedMs: at });

function hear(harness: Harness, messages: readonly Message[], from = 2): void {
  const packet = { environment: environmentHash('test'), from, incarnation: 0, hlc: 0, wallMs: 0, messages };
  harness.machine.receive(packet, 'b:4800', 'datagram');
}

describe('nothing grows without bound', () => {
  it('with any number of hosts reported alive, suspect or gone', { tags: 'long' }, () => {
    const harness = new Harness().know('b');
    for (let at = 0; at < MEMBERS_MAX + 500; at++) hear(harness, [{ kind: 'alive', record: other(at) }]);
    let entries = harness.machine.entries();
    expect(entries.members).toBe(MEMBERS_MAX);
    expect(entries.rumours).toBeLessThanOrEqual(RUMOURS_MAX);
    expect(entries.probeList).toBeLessThanOrEqual(2 * MEMBERS_MAX + 200);
    for (let at = 0; at < 6_000; at++)
      hear(harness, [{ kind: 'suspect', id: 1_000 + at, incarnation: 0, by: 2 }]);
    expect(harness.machine.entries().suspicions).toBeLessThanOrEqual(4_096);
    for (let at = 0; at < 2 * TOMBSTONES_MAX; at++)
      hear(harness, [{ kind: 'gone', id: 1_000 + at, incarnation: 0, reason: 'failed', by: 2 }]);
    entries = harness.machine.entries();
    expect(entries.tombstones).toBe(TOMBSTONES_MAX);
    expect(entries.lost).toBeLessThanOrEqual(LOST_MAX);
    expect(entries.suspicions).toBe(0);
  });

  it('with hosts that come and go within a round of probes', () => {
    const harness = new Harness().know('b');
    for (let incarnation = 0; incarnation < 3_000; incarnation++) {
      hear(harness, [{ kind: 'alive', record: { ...other(0), incarnation } }]);
      hear(harness, [{ kind: 'gone', id: 1_000, incarnation, reason: 'failed', by: 2 }]);
      harness.machine.ready();
    }
    expect(harness.machine.entries().probeList).toBeLessThan(200);
    expect(harness.machine.entries()).toMatchObject({ members: 1, lost: 1, tombstones: 1 });
  });

  it('with any number of ping-requests, unknown senders and refused joins', { tags: 'long' }, () => {
    const harness = new Harness().know('b');
    for (let at = 0; at < 3_000; at++) {
      const id = 50_000 + at;
      hear(harness, [
        { kind: 'ping-request', sequence: at, target: id, address: `y${at}:1`, nackAfterMs: 1e12 },
      ]);
      hear(harness, [{ kind: 'ping', sequence: at, target: 1, suspected: -1 }], id);
      harness.machine.receiveSealed(`z${at}:1`, 'malformed');
      const join = {
        kind: 'join',
        record: other(at),
        expected: 0,
        reply: true,
        environment: 'e'.repeat(999),
      } as const;
      harness.packet(other(at), [join], 'stream', 'other', `z${at}:2`);
      harness.nowMs += 100;
    }
    const entries = harness.machine.entries();
    expect(entries.relays).toBeLessThanOrEqual(256);
    expect(entries.refusals).toBe(REFUSALS_MAX);
    expect(entries.paced).toBeLessThanOrEqual(3 * 1_024);
    expect(harness.machine.refusals().every(({ detail }) => detail.length <= 64)).toBe(true);
    // Forged senders do not fill the log: five minutes.
    expect(harness.warnings.length).toBeLessThanOrEqual(6 * 16);
    harness.run(20_000);
    expect(harness.machine.entries().relays).toBe(0);
  });

  it('whatever seeds are configured', () => {
    const harness = new Harness();
    harness.machine.setSeeds(Array.from({ length: 1_000 }, (_, at) => `s${at}:1`));
    expect(harness.machine.seedStates()).toHaveLength(SEEDS_MAX);
  });

  it('whatever is written into the host map', () => {
    const harness = new Harness().know('b');
    for (let at = 0; at < 500; at++) {
      const entries = [{ key: `h:${at}`, replica: 7, counter: at + 1, value: new Uint8Array(3) }];
      hear(harness, [
        { kind: 'crdt', map: '', message: { kind: 'delta', seq: at + 1, entries, dropped: [] } },
      ]);
    }
    harness.collect();
    expect(harness.view()).toBe('b@0');
    for (let at = 0; at < 400; at++) {
      hear(harness, [{ kind: 'alive', record: other(at) }]);
      harness.machine.evict(1_000 + at);
      harness.collect();
    }
    expect(harness.machine.entries().mapKeys).toBeLessThanOrEqual(500 + 256 + 1);
  });

  it('and no packet is fuller than a datagram may be', () => {
    const harness = new Harness().know('b', 'c', 'd');
    const agents = Array.from({ length: 40 }, (_, at) => `agent-with-a-long-name-${at}`);
    for (let at = 0; at < 200; at++)
      hear(harness, [{ kind: 'alive', record: at % 10 === 0 ? { ...other(at), agents } : other(at) }]);
    let large = 0;
    for (let turns = 0; turns < 2_000; turns++) {
      harness.nowMs = Math.max(
        harness.nowMs,
        Math.min(harness.machine.nextDeadlineMs(), harness.nowMs + 100),
      );
      harness.machine.tick();
      for (const { path, messages, ...parcel } of harness.machine.ready().sends) {
        const bytes = (parcel as unknown as { bytes: number }).bytes;
        if (path === 'datagram') expect(bytes).toBeLessThanOrEqual(DATAGRAM_BUDGET_BYTES);
        else large += messages.filter(one => one.kind === 'alive' && one.record.agents.length > 0).length;
      }
    }
    expect(large).toBeGreaterThan(20);
  });
});

describe('pace', () => {
  it('allows each key once in a while, and all together at a rate', () => {
    const pace = new Pace<number>(1_000, 4);
    expect([1, 2, 3, 4, 5].map(key => pace.allows(key, 10_000))).toEqual([true, true, true, true, false]);
    expect(pace.allows(1, 10_500)).toBe(false);
    expect(pace.allows(5, 10_500)).toBe(true);
    expect(pace.allows(1, 11_000)).toBe(true);
  });
});
