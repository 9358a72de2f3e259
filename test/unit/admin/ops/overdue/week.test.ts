/** A generated fleet with known failures lives through a simulated week. Each connection goes to a random node. */
import { expect, it } from 'vitest';
import { SLOW } from '../../../../support/e2e/tiers.js';
import { randomFor, sized } from '../../../../support/seed.js';
import {
  DAY,
  Fleet,
  HOUR,
  MINUTE,
  SECOND,
  type SimulatedConnection,
  START_MS,
} from '../../../../support/unit/admin/ops/overdue/fleet.js';

const END_MS = START_MS + 7 * DAY;
const SAMPLE_MS = 23 * MINUTE;
const DEVICES_OF_A_KIND = sized(12, 100);
/** A device misses at most this many reports in a row, so that a rule can tell it from a broken one. */
const MISSED_MAX = 3;

interface Kind {
  readonly periodMs: number;
  /** The probabilities that a report is missed, and that the connection ends after a report. */
  readonly missed: number;
  readonly leaves: number;
  readonly messages?: number;
  readonly pattern?: 'random' | 'office hours' | 'changing ids';
  /** The period of its rule, by default five of its own. */
  readonly ruleMs?: number;
}

const KINDS: Record<string, Kind> = {
  'sensor-': { periodMs: 10 * SECOND, missed: 0.02, leaves: 0.00002 },
  'meter-': { periodMs: 15 * MINUTE, missed: 0.02, leaves: 0.05 },
  'sleeper-': { periodMs: 10 * MINUTE, missed: 0.05, leaves: 1, messages: 3 },
  'buoy-': { periodMs: 6 * HOUR, missed: 0.05, leaves: 1 },
  'door-': { periodMs: 30 * MINUTE, missed: 0, leaves: 1, pattern: 'random', ruleMs: 12 * HOUR },
  'desk-': { periodMs: MINUTE, missed: 0, leaves: 0.3, pattern: 'office hours', ruleMs: 16 * HOUR },
  'lamp-': { periodMs: MINUTE, missed: 0.02, leaves: 0.002, pattern: 'changing ids' },
};

type Random = ReturnType<typeof randomFor>;

class Device {
  readonly id: string;
  readonly kind: Kind;
  /** It is infinite for a healthy device. */
  readonly deathMs: number;
  private readonly address: string;
  private readonly random: Random;
  private readonly hangs: boolean;
  private nextMs: number;
  private connection: SimulatedConnection | undefined;

  constructor(prefix: string, at: number, random: Random) {
    this.id = prefix + at;
    this.kind = KINDS[prefix];
    this.random = random;
    // Three devices of each kind share a router.
    this.address = `10.0.0.${Math.floor(at / 3)}`;
    const isBroken = at % 2 === 1 && this.kind.pattern !== 'changing ids';
    this.deathMs = isBroken ? START_MS + 3 * DAY + random.below(1.4 * DAY) : Number.POSITIVE_INFINITY;
    this.hangs = at % 4 === 1;
    this.nextMs = START_MS + random.below(this.kind.periodMs);
  }

  /** Devices do not affect each other, so each runs ahead by itself. */
  runUntil(fleet: Fleet, untilMs: number): void {
    const { kind, random } = this;
    while (this.nextMs + 3 * SECOND <= Math.min(untilMs, this.deathMs)) {
      fleet.nowMs = this.nextMs;
      const id = kind.pattern === 'changing ids' && !this.connection ? `lamp-${random.u32()}` : this.id;
      this.connection ??= fleet.connect(id, random.below(fleet.nodes.length), this.address);
      for (let count = 0; count < (kind.messages ?? 1); count++, fleet.nowMs += SECOND)
        fleet.publish(this.connection);
      if (random.chance(kind.leaves)) this.leave(fleet);
      this.nextMs += Math.max(4 * SECOND, Math.round(this.gapMs()));
    }
    fleet.nowMs = this.deathMs;
    if (untilMs >= this.deathMs && !this.hangs) this.leave(fleet);
  }

  private leave(fleet: Fleet): void {
    if (this.connection !== undefined) fleet.end(this.connection);
    this.connection = undefined;
  }

  private gapMs(): number {
    const { periodMs, missed, pattern } = this.kind;
    const timeOfDayMs = (this.nextMs - START_MS) % DAY;
    if (pattern === 'office hours' && timeOfDayMs > 10 * HOUR) return DAY - timeOfDayMs;
    if (pattern === 'random') return Math.min(20, -Math.log(1 - this.random.fraction())) * periodMs;
    let periods = 1;
    while (periods <= MISSED_MAX && this.random.chance(missed)) periods++;
    return periods * periodMs * (0.9 + 0.2 * this.random.fraction());
  }
}

function generate(nodes: number) {
  const random = randomFor(`a week on ${nodes} nodes`);
  const fleet = new Fleet(nodes);
  const devices = Object.keys(KINDS).flatMap(prefix =>
    Array.from({ length: DEVICES_OF_A_KIND }, (_, at) => new Device(prefix, at, random)),
  );
  const runUntil = (untilMs: number) => {
    for (const device of devices) device.runUntil(fleet, untilMs);
    fleet.nowMs = untilMs;
  };
  const samples = Array.from(
    { length: Math.floor((7 * DAY) / SAMPLE_MS) },
    (_, at) => END_MS - at * SAMPLE_MS,
  );
  return { fleet, devices, runUntil, samples: samples.reverse() };
}

it.each([1, 3])('with rules, reports exactly the broken devices, once each (%i nodes)', SLOW, async nodes => {
  const { fleet, devices, runUntil, samples } = generate(nodes);
  const periods = Object.entries(KINDS).map(([prefix, kind]) => [prefix, kind.ruleMs ?? 5 * kind.periodMs]);
  fleet.setRules({ ...Object.fromEntries(periods), '': MINUTE, 'lamp-': undefined });
  const events: string[] = [];
  for (const atMs of samples) {
    runUntil(atMs);
    events.push(...(await fleet.check()));
  }
  const broken = devices.filter(({ deathMs }) => deathMs < END_MS).map(({ id }) => id);
  expect(events.sort()).toEqual(broken.map(id => `${id} overdue`).sort());
  expect((await fleet.rank()).ids.sort()).toEqual(broken.sort());
});

it.for([1, 3])(
  'without rules, finds the broken devices, and blames few others (%i nodes)',
  SLOW,
  async (nodes, { annotate }) => {
    const { fleet, devices, runUntil, samples } = generate(nodes);
    const periodic = devices.filter(({ kind, deathMs }) => kind.pattern === undefined && deathMs < END_MS);
    const deadlines = periodic.map(({ id, kind, deathMs }) => ({ id, atMs: deathMs + 10 * kind.periodMs }));
    const moments = [...samples.map(atMs => ({ id: undefined, atMs })), ...deadlines];
    const kinds = new Map(Object.keys(KINDS).map(prefix => [prefix, { healthy: 0, blamed: 0 }]));
    const countsOf = (id: string) => kinds.get(id.slice(0, id.indexOf('-') + 1));
    let [found, firstNights] = [0, 0];
    for (const { id, atMs } of moments.sort((one, other) => one.atMs - other.atMs)) {
      runUntil(atMs);
      const { ids } = await fleet.rank();
      found += Number(ids.includes(id));
      if (id !== undefined) continue;
      const dead = new Set(devices.filter(({ deathMs }) => deathMs <= atMs).map(one => one.id));
      for (const device of devices) if (!dead.has(device.id)) countsOf(device.id).healthy++;
      for (const blamed of ids.filter(one => !dead.has(one)))
        if (blamed.startsWith('desk-') && atMs < START_MS + DAY + MINUTE) firstNights++;
        else countsOf(blamed).blamed++;
    }
    const shares = [...kinds].map(([prefix, { healthy, blamed }]) => [prefix, blamed / healthy] as const);
    const total = (field: string) => [...kinds.values()].reduce((sum, counts) => sum + counts[field], 0);
    await annotate(
      JSON.stringify({
        found,
        of: periodic.length,
        shares,
        firstNights,
        blamed: total('blamed'),
        healthy: total('healthy'),
      }),
    );
    expect(found / periodic.length).toBeGreaterThanOrEqual(0.95);
    expect(total('blamed') / total('healthy')).toBeLessThan(0.005);
    // A lamp's first id is like any other device's until a second one has replaced it.
    expect(kinds.get('lamp-').blamed / kinds.get('lamp-').healthy).toBeLessThan(0.001);
    // Nothing tells the first night of a device with office hours from its death. The manual says so.
    expect(firstNights).toBeGreaterThan(0);
  },
);
