import { DEFAULT_RULES } from '../../../../src/storage/kv/balance/rules.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import type { Boundary } from '../../../../src/storage/kv/kv.js';
import type { Playable } from '../playable.js';
import { played } from '../played.js';
import { SeededRandom } from '../random.js';
import { fail } from '../underlay/checkers.js';
import { type Figure, MINUTE_MS } from '../underlay/story.js';
import { type RangeStoreNode, registerKey } from './store.js';
import { type RangeSettings, RangeWorld } from './world.js';

/** Each register stands for ten sessions. */
const REGISTERS = 600;
const SESSIONS = 6000;
const VOTERS = 3;
const ZONES = 3;
/** The median of a sample misses the middle by up to this fraction of a range. */
const MEDIAN_ERROR = 0.03;

export const SPREAD: Playable = {
  name: 'range-spread',
  about:
    "one tenant's sessions split and spread over 3, 6 or 9 stores by the default rules, while stores restart",
  hosts: 0,
  hostsMin: 0,
  play({ seed, hosts }, follow) {
    const world = new RangeWorld(seed, settingsOf(seed, hosts));
    world.time.trace.follow = follow;
    return played(world.time, () => live(world));
  },
};

function settingsOf(seed: number, hosts: number): RangeSettings {
  const random = new SeededRandom(seed).fork('settings');
  const stores = hosts || random.pick([3, 6, 6, 9, 9]);
  const middle = 0.5 + random.between(-MEDIAN_ERROR, MEDIAN_ERROR);
  const loadOf = (boundary: Boundary) => {
    const [from, to] = registersOf(boundary);
    const sessions = ((to - from) * SESSIONS) / REGISTERS;
    const splitKey = registerKey(Math.round(from + (to - from) * middle), SERVICE.SESSIONS);
    return { sessions, splitKey, bytes: sessions * 200, queriesPerSecond: 0, queryMicros: 0, fanOut: 0 };
  };
  return {
    stores,
    clients: 4,
    registers: REGISTERS,
    pipeline: 2,
    timing: {},
    limits: {},
    snapshots: {},
    rules: { ...DEFAULT_RULES, bootstrapAfterMs: 6000 },
    drift: 0.001,
    deadlineMs: 10_000,
    sessions: { loadOf, zones: stores % ZONES === 0 ? random.pick([0, ZONES]) : 0 },
  };
}

function registersOf({ start, end }: Boundary): [from: number, to: number] {
  const at = (key: Uint8Array) => Buffer.from(key).readUInt16BE(1);
  return [start.length === 1 ? 0 : at(start), end.length === 1 ? REGISTERS : at(end)];
}

function boundariesOf({ replicas }: RangeStoreNode): Boundary[] {
  return replicas.flatMap(({ descriptor }) =>
    descriptor?.service === SERVICE.SESSIONS ? [descriptor.boundary] : [],
  );
}

const sum = (figures: readonly number[]) => figures.reduce((total, one) => total + one, 0);

function sessionsOf(store: RangeStoreNode): number {
  return sum(boundariesOf(store).map(boundary => store.world.settings.sessions!.loadOf(boundary).sessions));
}

function bytesOf({ engine }: RangeStoreNode): number {
  let bytes = 0;
  engine.scan(Uint8Array.of(SERVICE.SESSIONS), Uint8Array.of(SERVICE.SESSIONS + 1), (key, value) => {
    bytes += key.length + value.length;
    return true;
  });
  return bytes;
}

function live(world: RangeWorld): readonly Figure[] {
  const { time, random, stores } = world;
  world.start();
  for (const atMs of [30_000, 45_000]) {
    time.after(atMs + random.between(0, 10_000), () => {
      const store = random.pick(stores);
      store.crash();
      time.after(random.between(1, 3000), () => store.start());
    });
  }
  time.run(2 * MINUTE_MS);
  for (const store of stores) store.commands = 0;
  time.run(MINUTE_MS / 2);
  world.isWorking = false;
  if (time.runUntil(() => world.difference() === undefined, MINUTE_MS, 500) === undefined)
    fail(`liveness: at the end ${world.difference()}`);
  world.checkHistories();
  checkZones(world);
  const counts = {
    sessions: sessionsOf,
    bytes: bytesOf,
    commands: ({ commands }: RangeStoreNode) => commands,
  };
  const shares = Object.entries(counts).map(([what, countOf]) => {
    const figures = stores.map(countOf);
    const share = (Math.max(...figures) * VOTERS) / sum(figures);
    if (share > (1.5 * VOTERS) / stores.length)
      fail(`the busiest store has ${share.toFixed(2)} of the ${what}`);
    return { what, text: share.toFixed(2) };
  });
  return [
    { what: 'stores', text: String(stores.length) },
    { what: 'ranges', text: String(world.ranges - 1) },
    ...shares,
  ];
}

function checkZones(world: RangeWorld): void {
  if (world.settings.sessions!.zones === 0) return;
  for (const { descriptor } of world.stores.flatMap(({ replicas }) => replicas)) {
    const voters = descriptor!.members.filter(({ role }) => role === 0);
    const zones = new Set(voters.map(({ store }) => world.nodeOf(store)!.index % ZONES));
    if (zones.size < VOTERS) fail(`two voters of range ${descriptor!.id.toString(36)} share a zone`);
  }
}
