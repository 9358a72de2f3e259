import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { MEMBER, storesOf } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { departure } from '../../../../../src/storage/kv/balance/departure.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { conversion } from '../../../../../src/storage/kv/migrate/conversion.js';
import { RANGE_VERSION, RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import { cases } from '../../../../support/seed.js';
import { between, Model } from '../../../../support/unit/storage/kv/balance/model.js';

const SESSIONS = 6000;
const keyOf = (client: number) => Buffer.from(`sacme\0z${String(client).padStart(8, '0')}`);
const clientAt = (key: Uint8Array, otherwise: number) =>
  key.length === 1 ? otherwise : Number(Buffer.from(key).subarray(-8));

/** One tenant on `nodes` nodes. The clients from `busyFrom` on make all commands, and medians are off by `error`. */
function cluster({
  nodes,
  threads = 1,
  zones = 0,
  sessions = SESSIONS,
  busyFrom = 0,
  error = 0,
  micros = 0,
}) {
  const model = new Model(0, [between('s', 't')]);
  for (let node = 0; node < nodes; node++) addNode(model, threads, zones === 0 ? '' : `z${node % zones}`);
  model.measure = ({ start, end }) => {
    const [from, to] = [clientAt(start, 0), clientAt(end, sessions)];
    const busy = Math.max(0, to - Math.max(from, busyFrom)) / (sessions - busyFrom);
    const splitKey = keyOf(Math.round(from + (to - from) * (0.5 + error)));
    return {
      sessions: to - from,
      bytes: 0,
      writesPerSecond: 4000 * busy,
      applyMicros: micros * busy,
      splitKey,
    };
  };
  model.addRange('s', 't', [1], model.measure(between('s', 't')));
  model.settle(CALM_MS);
  return model;
}

const CALM_MS = 35_000;

function addNode(model: Model, threads: number, zone: string) {
  const node = 1000 + model.stores.length;
  for (let thread = 0; thread < threads; thread++) Object.assign(model.addStore(), { node, zone });
}

function busiest({ stores, ranges }: Model) {
  const shareOf = (store: number, figure: 'sessions' | 'writesPerSecond') => {
    const sum = (some: typeof ranges) => some.reduce((total, { load }) => total + load[figure], 0);
    return sum(ranges.filter(({ members }) => members.some(one => one.store === store))) / sum(ranges);
  };
  return Math.max(...stores.flatMap(({ id }) => [shareOf(id, 'sessions'), shareOf(id, 'writesPerSecond')]));
}

const zonesOf = ({ stores, ranges }: Model) =>
  ranges.map(({ members }) => new Set(storesOf(members, MEMBER.VOTER).map(id => stores[id - 1]!.zone)).size);

describe('ranges of sessions', () => {
  it.each([
    { nodes: 2, threads: 1, ranges: 1, share: 1 },
    { nodes: 3, threads: 1, ranges: 1, share: 1 },
    { nodes: 4, threads: 1, ranges: 1, share: 1 },
    { nodes: 6, threads: 1, ranges: 2, share: 0.5 },
    { nodes: 9, threads: 1, ranges: 5, share: 0.375 },
    { nodes: 1, threads: 4, ranges: 4, share: 0.25 },
    { nodes: 3, threads: 2, ranges: 2, share: 0.5 },
  ])('are $ranges on $nodes nodes with $threads stores each', ({ nodes, threads, ranges, share }) => {
    const model = cluster({ nodes, threads });
    expect([model.ranges.length, busiest(model)]).toEqual([ranges, share]);
    expect(model.ranges.map(({ members }) => members.length)).toEqual(Array(ranges).fill(Math.min(nodes, 3)));
  });

  it('give no store more than 1.5 times its share, whichever clients are busy', async () => {
    const shape = fc.record({
      nodes: fc.constantFrom(5, 6, 7, 9),
      zones: fc.constantFrom(0, 3),
      busyFrom: fc.constantFrom(0, 1000, 2000, 3000),
      error: fc.double({ min: -0.04, max: 0.04, noNaN: true }),
    });
    await fc.assert(
      fc.property(shape, one => {
        fc.pre(one.zones === 0 || one.nodes % 3 === 0);
        const model = cluster(one);
        expect(busiest(model)).toBeLessThanOrEqual((1.5 * 3) / one.nodes);
        expect(zonesOf(model).every(zones => zones === (one.zones || 1))).toBe(true);
      }),
      { numRuns: cases(5) },
    );
  });

  it('are split in the middle when the sessions have arrived, and not at their first median', () => {
    const model = cluster({ nodes: 6, sessions: 400 });
    const { measure } = cluster({ nodes: 1 });
    const [range] = model.ranges;
    for (let sessions = 600; sessions <= SESSIONS; sessions += 600) {
      const load = { sessions, splitKey: keyOf(sessions / 2) };
      Object.assign(range, { load: { ...range.load, ...load }, grewAtMs: model.nowMs });
      for (const store of model.stores) store.seen = -1;
      model.settle(2000);
    }
    expect(model.ranges).toHaveLength(1);
    model.measure = measure;
    model.settle(CALM_MS);
    expect([model.ranges.length, busiest(model)]).toEqual([2, 0.5]);
  });

  it('stay one while they are few, and while a small zone must hold them all anyway', () => {
    expect(cluster({ nodes: 9, sessions: 400 }).ranges).toHaveLength(1);
    const model = cluster({ nodes: 3, zones: 3 });
    for (let added = 0; added < 2; added++) addNode(model, 1, `z${added}`);
    model.settle(CALM_MS);
    expect([model.ranges.length, zonesOf(model)]).toEqual([2, [3, 3]]);
  });

  it('split at their limits only where stores can share them, and for load only until each has its share', () => {
    expect(cluster({ nodes: 3, sessions: 900_000, micros: 900_000 }).ranges).toHaveLength(1);
    expect(cluster({ nodes: 4, sessions: 700_000 }).ranges).toHaveLength(8);
    expect(cluster({ nodes: 4, sessions: 400, micros: 9_000_000 }).ranges).toHaveLength(4);
    const starved = cluster({ nodes: 6, micros: 900_000 });
    expect([starved.ranges.length, busiest(starved)]).toEqual([2, 0.5]);
  });

  it('merge again when the cluster shrinks to three nodes', () => {
    const model = cluster({ nodes: 6 });
    for (const store of model.stores.slice(3)) {
      store.draining = true;
      model.servicesOf.set(store.id, []);
    }
    model.nowMs += DEFAULT_RULES.settleMs;
    model.settle(CALM_MS);
    expect(model.ranges.map(({ members }) => storesOf(members, MEMBER.VOTER))).toEqual([[1, 2, 3]]);
  });

  it('do not split because a node is drained for a while', () => {
    const model = cluster({ nodes: 6, zones: 3 });
    model.stores[0]!.draining = true;
    model.settle(CALM_MS);
    expect([model.view().stores[0]!.replicas, zonesOf(model)]).toEqual([[], [3, 3]]);
    model.stores[0]!.draining = false;
    model.settle(CALM_MS);
    expect([model.ranges.length, busiest(model)]).toEqual([2, 0.5]);
  });

  it('keep their copy on a draining node if no other node can take it', () => {
    const model = cluster({ nodes: 2 });
    model.stores[0]!.draining = true;
    model.settle(CALM_MS);
    const { members } = model.ranges[0]!;
    expect([storesOf(members, MEMBER.VOTER), storesOf(members, MEMBER.LEARNER)]).toEqual([[2], [1]]);
  });

  it('get their voters into three zones once the nodes name them', () => {
    const model = cluster({ nodes: 9 });
    for (const store of model.stores) store.zone = `z${Math.floor((store.id - 1) / 3)}`;
    model.settle(CALM_MS);
    expect(new Set(zonesOf(model))).toEqual(new Set([3]));
  });

  it('keep the votes of a draining node that only the other stores of voting nodes could take', () => {
    const model = cluster({ nodes: 3, threads: 2 });
    expect(departure(model.view(), [], [1, 2], false)).toMatchObject({ votes: 0, kept: 2 });
  });
});

describe('the conversion of old ranges', () => {
  function old(...bounds: string[]) {
    const model = new Model(4, [between('s', 't')]);
    for (const store of model.stores) store.version = RANGE_VERSION;
    for (let at = 1; at < bounds.length; at++)
      model.addRange(bounds[at - 1]!, bounds[at]!, [1, 2, 3], { bytes: 2 ** 29 }).version = 6;
    return model;
  }
  const versions = ({ ranges }: Model) => ranges.map(({ boundary, version }) => `${boundary.end} ${version}`);

  it('waits while a node runs a release that is too old', () => {
    const model = old('s', 't');
    model.areHostsCurrent = false;
    model.settle(CALM_MS);
    expect(versions(model)).toEqual(['t 6']);
    model.areHostsCurrent = true;
    model.settle(CALM_MS);
    expect(versions(model)).toEqual([`t ${RANGE_VERSION}`]);
  });

  it('does not wait for a member that has not returned', () => {
    const input = old('s', 't').input(1);
    const view = { stores: input.view.stores.filter(({ store }) => store !== 3) };
    expect(conversion.decide({ ...input, view })).toMatchObject({
      kind: 'raise',
      version: RANGE_VERSION_MIN,
    });
  });

  it('is proposed by a follower only if the leader runs the previous release', () => {
    const model = old('s', 't');
    expect(conversion.decide(model.input(2))).toEqual({ kind: 'content' });
    const mixed = old('s', 't');
    mixed.stores[0]!.version = RANGE_VERSION_MIN;
    expect(conversion.decide(mixed.input(2))).toMatchObject({ kind: 'raise', version: RANGE_VERSION_MIN });
  });

  it('comes only after the ranges of a tenant that was split by hand have been merged', () => {
    const model = old('s', 'sacme\0zm', 'sbeta', 't');
    model.settle(CALM_MS);
    expect(versions(model)).toEqual([`sbeta ${RANGE_VERSION}`, `t ${RANGE_VERSION}`]);
    const steps = model.commands.filter(
      one => one.kind === 'merge' || (one.kind === 'raise' && one.version === RANGE_VERSION_MIN),
    );
    expect(steps.map(({ kind }) => kind)).toEqual(['merge', 'raise', 'raise']);
  });
});
