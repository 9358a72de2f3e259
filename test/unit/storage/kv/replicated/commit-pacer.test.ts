import { describe, expect, it } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import {
  BYTES_ENOUGH,
  CommitPacer,
  REQUESTS_ENOUGH,
} from '../../../../../src/storage/kv/replicated/commit-pacer.js';
import { RANGE_VERSION } from '../../../../../src/storage/kv/replicated/records.js';
import { randomFor } from '../../../../support/seed.js';
import { insertRequest } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../../support/unit/storage/kv/store-cluster.js';
import { message } from '../../../../support/unit/storage/kv/store-harness.js';

const DELAY_MS = 2;
const COMMIT_MS = 0.3;

/** Publishers in virtual time. */
interface Load {
  /** The times of the requests that depend on no acknowledgement. */
  readonly arrivalsMs: readonly number[];
  /** Returns the time from an acknowledgement to its client's next request. Without it, nobody waits for one. */
  readonly replyMs?: () => number;
  readonly bytes?: number;
}

/** Plays a store whose thread is blocked during each commit, and returns how long each request waited for its commit. */
function play({ arrivalsMs, replyMs, bytes = 100 }: Load, untilMs: number, delayMs = DELAY_MS) {
  let [nowMs, commits, wakeUps] = [0, 0, 0];
  const pacer = new CommitPacer(delayMs, { monotonicMs: () => nowMs });
  const coming = arrivalsMs.toSorted((one, other) => other - one);
  const waiting: number[] = [];
  const waitsMs: number[] = [];
  const nextMs = () => Math.min(pacer.isPeriodic ? untilMs : (coming.at(-1) ?? untilMs), pacer.dueMs);
  while (nowMs < untilMs) {
    if (!pacer.pending && nextMs() > nowMs) [nowMs, wakeUps] = [nextMs(), wakeUps + 1];
    while (coming.at(-1)! <= nowMs) {
      const arrivedMs = coming.pop()!;
      pacer.defer(bytes, () => waiting.push(arrivedMs));
    }
    pacer.turn();
    if (waiting.length === 0) continue;
    commits++;
    for (const arrivedMs of waiting.splice(0)) {
      waitsMs.push(nowMs - arrivedMs);
      if (replyMs !== undefined) coming.push(nowMs + COMMIT_MS + replyMs());
    }
    if (replyMs !== undefined) coming.sort((one, other) => other - one);
    nowMs += COMMIT_MS;
  }
  return { commits, wakeUps, requests: waitsMs.length, waitsMs: waitsMs.sort((one, other) => one - other) };
}

function independent(perSecond: number, untilMs: number): number[] {
  const random = randomFor(`${perSecond} a second`);
  let atMs = 0;
  const next = () => (atMs -= (Math.log(1 - random.fraction()) * 1000) / perSecond);
  return Array.from({ length: (perSecond * untilMs) / 1000 }, next);
}

describe('CommitPacer', () => {
  it.each([3000, 6000])('bounds the commits of %i independent requests a second, and their waits', rate => {
    const { commits, wakeUps, requests, waitsMs } = play({ arrivalsMs: independent(rate, 5000) }, 5000);
    expect(requests).toBeGreaterThan(4.5 * rate);
    expect(commits).toBeLessThan(5000 / DELAY_MS);
    expect(wakeUps).toBeLessThan(requests / 2);
    expect(waitsMs.at(-1)).toBeLessThan(DELAY_MS + COMMIT_MS + 1e-6);
  });

  it('never delays a request to an idle store', () => {
    const arrivalsMs = Array.from({ length: 1000 }, (_, at) => at * 1.5 * DELAY_MS);
    expect(play({ arrivalsMs }, 5000).waitsMs.at(-1)).toBe(0);
  });

  it('never delays requests that fill a commit', () => {
    const bursts = Array.from({ length: 1000 * REQUESTS_ENOUGH }, (_, at) =>
      Math.floor(at / REQUESTS_ENOUGH),
    );
    expect(play({ arrivalsMs: bursts }, 1000).waitsMs.at(-1)).toBe(0);
    const large = { arrivalsMs: independent(2000, 1000), bytes: BYTES_ENOUGH };
    expect(play(large, 1000)).toEqual(play(large, 1000, 0));
  });

  it.each([1, 2, 8, 15, 24])(
    'does not slow %i clients that wait for their acknowledgements',
    { tags: 'long' },
    clients => {
      for (const roundTripMs of [0.1, 0.5, 1.5]) {
        const requestsWith = (delayMs: number) => {
          const random = randomFor('round trips');
          const replyMs = () => roundTripMs * random.between(0.9, 1.1);
          return play({ arrivalsMs: Array.from({ length: clients }, replyMs), replyMs }, 1000, delayMs)
            .requests;
        };
        expect(requestsWith(DELAY_MS) / requestsWith(0), `${roundTripMs} ms`).toBeGreaterThan(0.95);
      }
    },
  );

  it('begins to pause within two seconds when independent publishers follow a time of useless pauses', () => {
    const pairs = Array.from({ length: 1000 }, (_, at) => 10 * Math.floor(at / 2) + (at % 2));
    const steady = Array.from({ length: 20_000 }, (_, at) => 5000 + at / 2);
    const load = { arrivalsMs: [...pairs, ...steady] };
    expect(play(load, 8000).commits - play(load, 7000).commits).toBeLessThan(1000 / DELAY_MS);
  });
});

describe('three stores that pace their commits', () => {
  const MESSAGES = 400;

  /** Sends a message each 0.25 ms to the stores in turn, and returns each store's commits. */
  function publish(cluster: StoreCluster): number[] {
    const { stores } = cluster;
    const before = stores.map(({ ranges }) => ranges.raft.commits);
    for (let at = 0; at < MESSAGES; at++) {
      for (const store of stores) store.nowMs += 0.25;
      stores[at % stores.length]!.ask(2, OP.INBOX_INSERT, insertRequest(message('t', `${at}`)));
      cluster.settle();
    }
    return stores.map(({ ranges }, at) => ranges.raft.commits - before[at]!);
  }

  const statuses = ({ stores }: StoreCluster) =>
    stores.flatMap(store => store.take(OP.REPLY).map(({ body }) => body[0]));
  const ALL_OK = Array.from({ length: MESSAGES }, () => STATUS.OK);

  it('share one commit among the messages of all gateways, and answer each', { tags: 'long' }, () => {
    const cluster = new StoreCluster(3, RANGE_VERSION, DELAY_MS);
    expect(Math.max(...publish(cluster))).toBeLessThan(MESSAGES / 6);
    for (let hops = 0; hops < 2; hops++) {
      for (const store of cluster.stores) store.nowMs += DELAY_MS;
      cluster.settle();
    }
    expect(statuses(cluster)).toEqual(ALL_OK);
  });

  it('complete the waiting requests when they stop', () => {
    const cluster = new StoreCluster(3, RANGE_VERSION, DELAY_MS);
    publish(cluster);
    expect(cluster.stores.some(({ ranges }) => ranges.raft.pacer.isPausing)).toBe(true);
    for (const { ranges } of cluster.stores) ranges.raft.pacer.stop();
    cluster.settle();
    expect(statuses(cluster)).toEqual(ALL_OK);
  });
});
