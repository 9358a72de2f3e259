import { beforeEach, describe, expect, it } from 'vitest';
import type { Response } from '../../../../../src/admin/control/response.js';
import type { Route } from '../../../../../src/admin/control/route.js';
import type { RangesReport, StoresReport } from '../../../../../src/admin/ops/storage/ranges.js';
import type { BalancersReport, KvSource } from '../../../../../src/admin/ops/storage/ranges-commands.js';
import { kvRoutes } from '../../../../../src/admin/ops/storage/routes.js';
import { TIMERS } from '../../../../../src/admin/ops/storage/timers.js';
import { rpcFailure } from '../../../../../src/cluster/rpc/failure.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { StoreStatuses } from '../../../../../src/storage/kv/balance/store-statuses.js';
import { call } from '../../../../support/unit/admin/api/calls.js';
import { StoreManagers } from '../../../../support/unit/storage/kv/balance/store-managers.js';

const RANGE = 40;

/** Real stores and their managers, as a node's main thread sees them. Time passes after every order. */
class Operated implements KvSource {
  readonly world = new StoreManagers(4);
  readonly statuses: StoreStatuses;
  readonly access = undefined;
  readonly bootstrappedServices = new Set<number>();
  /** Stores that do not answer. */
  readonly mute = new Set<number>();
  steered = 0;
  /** Runs after each order, and by default lets time pass. */
  afterwards = () => this.pass();

  constructor() {
    const { world } = this;
    this.statuses = new StoreStatuses(world.cluster.env.clock);
    for (const [key, bytes] of world.map) this.statuses.applyEntry(key, bytes);
    world.listeners.push((key, bytes) => this.statuses.applyEntry(key, bytes));
    world.cluster.found(RANGE, '', '\x7f', world.cluster.hosts.slice(0, 3));
    this.pass();
  }

  get ownStores(): readonly number[] {
    return [this.world.idOf(0)];
  }

  pass(): void {
    for (let i = 0; i < 40; i++) {
      this.world.cluster.run(100);
      this.look();
    }
  }

  look(): void {
    const { world, statuses } = this;
    world.look();
    statuses.setHosts(
      new Set(world.managers.flatMap((_, index) => (world.lost.has(index) ? [] : [100 + index]))),
    );
  }

  async steer(store: number, order: Uint8Array) {
    this.steered++;
    if (this.mute.has(store)) return rpcFailure('unavailable', 'no answer');
    const index = this.world.cluster.hosts.findIndex(host => host.store.id === store);
    const value = this.world.managers[index]!.order(order);
    this.afterwards();
    return { kind: 'ok', value } as const;
  }

  publish(changes: Parameters<KvSource['publish']>[0]): void {
    for (const { key, bytes } of changes) this.world.put(key, bytes);
  }
}

let kv: Operated;
let routes: Route[];
let nowMs: number;

beforeEach(() => {
  kv = new Operated();
  nowMs = 0;
  // A route that polls for an effect reads the clock each time.
  const clock = { monotonicMs: () => (nowMs += 1_000), wallMs: () => 5 };
  routes = kvRoutes({
    groups: new Map([['', kv]]),
    env: { clock },
    timers: TIMERS,
    records: { stored: new Map(), keys: () => [] },
  });
});

async function ask(route: string, body?: object): Promise<Response> {
  return call(routes, route, { body });
}

async function refusal(route: string, body: object): Promise<readonly [number, string]> {
  const { status, body: answer } = await ask(route, body);
  return [status, (answer as { error: string }).error];
}

async function ranges(): Promise<RangesReport['ranges']> {
  return ((await ask('GET /kv/ranges')).body as RangesReport).ranges;
}

const range = RANGE.toString(36);

describe('orders', () => {
  it('are sent to the leader, and are done when the cluster view shows their effect', {
    tags: 'long',
  }, async () => {
    const [row] = await ranges();
    const heir = row!.members.find(({ name }) => name !== row!.leader!.name)!;
    expect(await ask('POST /kv/transfer', { range, to: heir.name })).toEqual({
      status: 200,
      body: { state: 'done' },
    });
    expect((await ranges())[0]!.leader).toEqual({ id: heir.id, name: heir.name });
    expect(await ask('POST /kv/split', { range, key: 'm' })).toMatchObject({ body: { state: 'done' } });
    expect((await ranges()).map(({ from, to }) => [from, to])).toEqual([
      ['', 'm'],
      ['m', '0x7f'],
    ]);
    const gone = (await ranges())[0]!.members.find(({ name }) => name !== heir.name)!.name;
    const move = { range, from: gone, to: 'apply-0@d' };
    expect(await ask('POST /kv/move', move)).toMatchObject({ body: { state: 'done' } });
    expect((await ranges())[0]!.members.map(({ name }) => name)).toContain('apply-0@d');
    expect(await refusal('POST /kv/merge', { range })).toEqual([
      409,
      expect.stringContaining('has other stores'),
    ]);
  });

  it('are reported as begun when their effect is not seen', async () => {
    const [row] = await ranges();
    const heir = row!.members.find(({ name }) => name !== row!.leader!.name)!;
    kv.afterwards = () => undefined;
    expect(await ask('POST /kv/transfer', { range, to: heir.id })).toMatchObject({
      body: { state: 'begun' },
    });
  });

  it('first pause the balancers of all stores', async () => {
    await ask('POST /kv/transfer', { range, to: (await ranges())[0]!.members[0]!.name });
    const { balancers } = (await ask('GET /kv/balancers')).body as BalancersReport;
    const resting = balancers.filter(row => row.resting.length === 4).map(({ name }) => name);
    expect(resting).toEqual(['split', 'merge', 'spread', 'leader-spread', 'placement']);
  });

  it('are refused with the reason when they are invalid', async () => {
    expect(await refusal('POST /kv/transfer', {})).toEqual([
      400,
      expect.stringContaining('range: is missing; to: is missing'),
    ]);
    expect(await refusal('POST /kv/transfer', { range })).toEqual([400, expect.any(String)]);
    expect(await refusal('POST /kv/merge', { range: 7 })).toEqual([400, expect.any(String)]);
    expect(await refusal('POST /kv/merge', { range: 'zz' })).toEqual([
      404,
      expect.stringContaining('no range zz'),
    ]);
    expect(await refusal('POST /kv/transfer', { range, to: 'x\u001b' })).toEqual([
      404,
      expect.stringContaining('no store is called x?'),
    ]);
    expect(await refusal('POST /kv/split', { range, key: '' })).toEqual([400, expect.any(String)]);
    expect(await refusal('POST /kv/split', { range, key: 'k'.repeat(4096) })).toEqual([
      400,
      expect.stringContaining('4096 bytes'),
    ]);
    expect(await refusal('POST /kv/split', { range })).toEqual([409, expect.stringContaining('too little')]);
    expect(await refusal('POST /kv/recover', { range, store: 'apply-0@a', forced: 'yes' })).toEqual([
      400,
      expect.any(String),
    ]);
    expect(await refusal('POST /kv/recover', { range, store: 'apply-0@a' })).toEqual([
      409,
      expect.stringContaining('nothing is to be recovered'),
    ]);
  });

  it('are refused while a range has no leader, except for recovery on the named store', async () => {
    for (const index of [1, 2, 3]) kv.world.lose(index);
    kv.pass();
    expect(await refusal('POST /kv/merge', { range })).toEqual([
      409,
      expect.stringContaining('has no leader now'),
    ]);
    expect(await refusal('POST /kv/recover', { range, store: 'apply-0@b' })).toEqual([
      409,
      expect.stringContaining('is lost'),
    ]);
    expect(await ask('POST /kv/recover', { range, store: 'apply-0@a' })).toMatchObject({
      body: { state: 'done' },
    });
    expect((await ranges())[0]).toMatchObject({ state: 'well', members: [{ name: 'apply-0@a' }] });
  });

  it('fail with an error when no store answers', async () => {
    const leader = kv.world.idOf(kv.world.leader(RANGE));
    kv.mute.add(leader);
    expect(await refusal('POST /kv/merge', { range })).toEqual([
      504,
      expect.stringContaining('did not answer (unavailable)'),
    ]);
    const { silent } = (await ask('GET /kv/balancers')).body as BalancersReport;
    expect(silent).toEqual([expect.stringMatching(/^apply-0@[abc]$/)]);
  });
});

describe('a store that is gone', () => {
  it('is forgotten, if it is lost', async () => {
    expect(await refusal('POST /kv/forget', {})).toEqual([400, expect.any(String)]);
    expect(await refusal('POST /kv/forget', { store: 'apply-0@d' })).toEqual([
      409,
      expect.stringContaining('is alive'),
    ]);
    kv.world.lose(3);
    kv.look();
    expect(await ask('POST /kv/forget', { store: 'apply-0@d' })).toMatchObject({
      status: 200,
      body: { forgotten: { name: 'apply-0@d' } },
    });
    const { stores } = (await ask('GET /kv/stores')).body as StoresReport;
    expect(stores.map(({ name, isOwn }) => [name, isOwn])).toEqual([
      ['apply-0@a', true],
      ['apply-0@b', false],
      ['apply-0@c', false],
    ]);
  });
});

describe('balancers and rules', () => {
  it('are stopped and started on all nodes, by name', async () => {
    expect(await refusal('POST /kv/balancers', { name: 'merge' })).toEqual([400, expect.any(String)]);
    expect(await refusal('POST /kv/balancers', { name: 'marge', running: false })).toEqual([
      404,
      expect.stringContaining('there are bootstrap, '),
    ]);
    const stopped = () => kv.world.managers.map(({ statuses }) => statuses.overrides.stopped.join());
    await ask('POST /kv/balancers', { name: 'split', running: false });
    await ask('POST /kv/balancers', { name: 'merge', running: false });
    await ask('POST /kv/balancers', { name: 'merge', running: false });
    expect(stopped()).toEqual(Array(4).fill('merge,split'));
    const { balancers } = (await ask('GET /kv/balancers')).body as BalancersReport;
    expect(balancers.filter(({ running }) => !running).map(({ name }) => name)).toEqual(['split', 'merge']);
    await ask('POST /kv/balancers', { name: 'split', running: true });
    await ask('POST /kv/balancers', { name: 'merge', running: true });
    expect(kv.statuses.overrides).toMatchObject({ changes: {}, stopped: [] });
  });

  it('are changed atomically, and only the differences from the defaults are published', async () => {
    expect(await refusal('POST /kv/rules', { set: { voters: 4 } })).toEqual([
      400,
      expect.stringContaining('odd number'),
    ]);
    expect(await refusal('POST /kv/rules', { set: { voters: 5, speed: 1 } })).toEqual([
      400,
      expect.stringContaining('no rule is called speed'),
    ]);
    expect(await refusal('POST /kv/rules', { unset: ['speed'] })).toEqual([
      404,
      expect.stringContaining('there are voters, '),
    ]);
    expect(await refusal('POST /kv/rules', { set: [1] })).toEqual([400, expect.any(String)]);
    await ask('POST /kv/rules', { set: { voters: 5, settleMs: 5000, learners: DEFAULT_RULES.learners } });
    expect(kv.statuses.overrides.changes).toEqual({ voters: 5, settleMs: 5000 });
    await ask('POST /kv/rules', { unset: ['settleMs'], set: { deadAfterMs: 9000 } });
    expect(kv.world.managers[3]!.statuses.overrides.changes).toEqual({ voters: 5, deadAfterMs: 9000 });
    const { rules } = (await ask('GET /kv/rules')).body as {
      rules: { name: string; value: number; initial: number }[];
    };
    expect(rules[0]).toEqual({ name: 'voters', value: 5, initial: 3 });
    await ask('POST /kv/rules', { unset: ['voters', 'deadAfterMs'] });
    expect(kv.statuses.overrides).toMatchObject({ changes: {}, stopped: [] });
  });
});
