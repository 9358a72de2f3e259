/** Helpers for the suites whose nodes each hold only some ranges of sessions. Every node has one store. */
import { expect } from 'vitest';
import type { RangeRow, RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { DEFAULT_TENANT } from '../../../src/common/plugin/plugin.js';
import { RANGE_VERSION } from '../../../src/storage/kv/replicated/records.js';
import type { AdminTarget } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import type { SeededRandom } from '../sim/random.js';

/** The balancers that would undo the placement of a test. */
const MOVERS = ['spread', 'placement'];

/** Returns a view of `host` whose requests about ranges concern a group of `storage.groups`. */
export function inGroup(host: AdminTarget, group: string): AdminTarget {
  return { name: host.name, ask: (method, path, body) => host.ask(method, `/groups/${group}${path}`, body) };
}

export async function rangesOf(host: AdminTarget, service = 'sessions'): Promise<RangeRow[]> {
  const { ranges } = await host.ask<RangesReport>('GET', '/kv/ranges');
  return ranges.filter(range => range.service === service);
}

const nodeOf = (store: string) => store.slice(store.indexOf('@') + 1);

export function votersOf({ members }: RangeRow): string[] {
  return members.flatMap(({ name, role }) => (role === 'voter' ? nodeOf(name) : []));
}

/** Waits until `host` sees that every range of sessions has three voters and no learner, and returns the ranges. */
export function expectNoLearners(host: AdminTarget): Promise<RangeRow[]> {
  return eventually(async () => {
    const ranges = await rangesOf(host);
    expect(ranges).not.toEqual([]);
    for (const { state, level, members } of ranges)
      expect([state, level, members.map(({ role }) => role)]).toEqual([
        'well',
        RANGE_VERSION,
        ['voter', 'voter', 'voter'],
      ]);
    return ranges;
  });
}

/** Gives the range that begins at `from` its voters on `nodes`. */
export function placeVoters(host: AdminTarget, service: string, from: string, nodes: readonly string[]) {
  return eventually(async () => {
    const range = (await rangesOf(host, service)).find(one => one.from === from)!;
    const voters = votersOf(range);
    const [leaving, coming] = [
      voters.find(one => !nodes.includes(one)),
      nodes.find(one => !voters.includes(one)),
    ];
    if (leaving !== undefined && range.state === 'well') await move(host, range, leaving, coming!);
    expect([range.state, voters.toSorted()]).toEqual(['well', nodes.toSorted()]);
  });
}

function move(host: AdminTarget, { id, leader }: RangeRow, from: string, to: string) {
  const storeOf = (node: string) => leader!.name.replace(/@.*/, `@${node}`);
  return host.ask<{ state: string }>('POST', '/kv/move', { range: id, from: storeOf(from), to: storeOf(to) });
}

/**
 * Splits the sessions of the default tenant and places the ranges. `layout` has the nodes of each range under its first
 * client id, which is '' for the first range.
 */
export async function spreadSessions(host: AdminTarget, layout: Readonly<Record<string, readonly string[]>>) {
  const fromOf = (clientId: string) => clientId && `${DEFAULT_TENANT}/${clientId}`;
  for (const name of MOVERS) await host.ask('POST', '/kv/balancers', { name, running: false });
  await host.ask('POST', '/kv/rules', { set: { learners: 0 } });
  await expectNoLearners(host);
  for (const key of Object.keys(layout).sort().slice(1).map(fromOf))
    await eventually(async () => {
      const last = (await rangesOf(host)).at(-1)!;
      if (last.from !== key) await host.ask('POST', '/kv/split', { range: last.id, key });
      expect(last.from).toBe(key);
    });
  await Promise.all(
    Object.entries(layout).map(([clientId, nodes]) => placeVoters(host, 'sessions', fromOf(clientId), nodes)),
  );
  await expectNoLearners(host);
}

/** Splits, merges and moves the ranges of sessions at random. */
export class Reshaper {
  /** The orders that have taken effect. */
  readonly done = { split: 0, merge: 0, move: 0, transfer: 0 };
  private readonly nodes: readonly string[];
  private readonly keys: readonly string[];
  private readonly random: SeededRandom;
  private isOver = false;
  private run: Promise<void> | undefined;

  constructor(nodes: readonly AdminTarget[], clientIds: readonly string[], random: SeededRandom) {
    this.nodes = nodes.map(({ name }) => name);
    this.keys = clientIds.map(clientId => `${DEFAULT_TENANT}/${clientId}`);
    this.random = random;
  }

  /** `through` chooses the node for each order. The cluster may refuse any order, or not answer. */
  start(through: () => AdminTarget, pause: () => Promise<void>): void {
    this.run = (async () => {
      while (!this.isOver) {
        await this.step(through()).catch(() => undefined);
        await pause();
      }
    })();
  }

  async stop(): Promise<void> {
    this.isOver = true;
    await this.run;
  }

  private async step(host: AdminTarget): Promise<void> {
    const { random } = this;
    const ranges = await rangesOf(host);
    const at = random.pick([...ranges.keys()]);
    const [range, upper] = [ranges[at], ranges[at + 1]];
    const voters = votersOf(range);
    const keys = this.keys.filter(key => key > range.from && (range.to === '' || key < range.to));
    const draw = random.fraction();
    if (draw < 0.3 && keys.length > 0)
      await this.order(host, 'split', { range: range.id, key: random.pick(keys) });
    else if (draw < 0.6 && upper !== undefined) await this.merge(host, range, upper);
    else
      await this.move(
        host,
        range,
        random.pick(voters),
        random.pick(this.nodes.filter(one => !voters.includes(one))),
      );
  }

  /** A merge needs both ranges on the same stores and under one leader. */
  private async merge(host: AdminTarget, lower: RangeRow, upper: RangeRow): Promise<void> {
    const [wanted, present] = [votersOf(lower), votersOf(upper)];
    const coming = wanted.filter(one => !present.includes(one));
    for (const leaving of present.filter(one => !wanted.includes(one)))
      await this.move(host, upper, leaving, coming.pop()!);
    await this.order(host, 'transfer', { range: upper.id, to: lower.leader!.name }).catch(() => undefined);
    await this.order(host, 'merge', { range: lower.id });
  }

  private async move(host: AdminTarget, range: RangeRow, from: string, to: string): Promise<void> {
    if ((await move(host, range, from, to)).state === 'done') this.done.move++;
  }

  private async order(host: AdminTarget, kind: keyof Reshaper['done'], body: object): Promise<void> {
    if ((await host.ask<{ state: string }>('POST', `/kv/${kind}`, body)).state === 'done') this.done[kind]++;
  }
}
