/** The operations of `npm run perf -- large`. Each returns the milliseconds of its measured part. */
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { ClusterNode } from '../cluster-node.js';
import { Client, forEachDevice } from '../stored.js';
import { DelayProxy, PROXY_HOST } from './delay-proxy.js';
import type { Ledger } from './ledger.js';
import { Nodes, storeOf } from './nodes.js';
import { type Publisher, readAll } from './traffic.js';

/** The clients use the first node. The second one leads, and the third one is stopped, emptied and finally read. */
export const LEADER = 1;
export const SUBJECT = 2;
const SPARE = 3;
const ABSENCE_MS = 10_000;
const ROUND_TRIP_MS = 30;

/** The queues grow for as long as the run takes. */
export const SETTINGS = ['threads.apply=1'];

export interface Scene {
  readonly nodes: Nodes;
  readonly ledger: Ledger;
  readonly build: string;
  publisher?: Publisher;
  /** The messages that were acknowledged before the backup began. */
  backedUp?: Ledger;
}

export type Operation = (scene: Scene) => Promise<number>;

export const OPERATIONS: Readonly<Record<string, Operation>> = {
  'stop-follower': scene => restart(scene, SUBJECT, 'SIGTERM'),
  'kill-follower': scene => restart(scene, SUBJECT, 'SIGKILL'),
  'stop-leader': scene => restart(scene, LEADER, 'SIGTERM'),
  'kill-leader': scene => restart(scene, LEADER, 'SIGKILL'),
  stop,
  absence,
  copy,
  'interrupted-copy': interruptedCopy,
  'distant-copy': distantCopy,
  split,
  merge,
  compact,
  backup,
  restore,
  move,
};

export async function timed(work: () => Promise<unknown>): Promise<number> {
  const beganMs = performance.now();
  await work();
  return performance.now() - beganMs;
}

async function restart({ nodes }: Scene, at: number, signal: NodeJS.Signals): Promise<number> {
  await nodes.all[at]!.stop(signal);
  await sleep(ABSENCE_MS);
  return nodes.start(at);
}

async function stop({ nodes }: Scene): Promise<number> {
  const ms = await timed(() => nodes.all[SUBJECT]!.stop());
  await nodes.start(SUBJECT);
  return ms;
}

/** Measures how fast two nodes add a quarter to the backlog, while they keep their logs for the third. */
async function absence({ nodes, ledger, publisher }: Scene): Promise<number> {
  const { bytesPerSecond } = publisher!;
  await nodes.all[SUBJECT]!.stop();
  const wanted = 1.25 * ledger.acknowledged;
  publisher!.bytesPerSecond = Number.MAX_SAFE_INTEGER;
  const ms = await timed(() => nodes.until('a quarter is added', () => ledger.acknowledged >= wanted));
  publisher!.bytesPerSecond = bytesPerSecond;
  await nodes.start(SUBJECT);
  return ms;
}

async function empty(nodes: Nodes): Promise<void> {
  await nodes.all[SUBJECT]!.stop();
  await rm(nodes.dataDirOf(SUBJECT), { recursive: true });
}

function refill(nodes: Nodes, ...set: string[]): Promise<number> {
  return timed(() => nodes.start(SUBJECT, ...set).then(() => nodes.untilWell()));
}

async function copy({ nodes }: Scene): Promise<number> {
  await empty(nodes);
  return refill(nodes);
}

async function interruptedCopy({ nodes, ledger }: Scene): Promise<number> {
  const halfBytes = (ledger.acknowledged * ledger.payloadBytes) / 2;
  const killSender = async () => {
    await nodes.until('half is copied', () => nodes.fileBytesOf(SUBJECT) >= halfBytes);
    await nodes.all[LEADER]!.stop('SIGKILL');
    await nodes.start(LEADER);
  };
  await empty(nodes);
  return timed(() => Promise.all([refill(nodes), killSender()]).then(() => nodes.untilWell()));
}

async function distantCopy({ nodes }: Scene): Promise<number> {
  await empty(nodes);
  const refilled = refill(nodes, `cluster.advertise=${PROXY_HOST}`);
  const proxy = new DelayProxy(nodes.all[SUBJECT]!.pid, ROUND_TRIP_MS);
  const ms = await refilled.finally(() => nodes.all[SUBJECT]!.stop()).finally(() => proxy.close());
  await nodes.start(SUBJECT);
  return ms;
}

async function split({ nodes }: Scene): Promise<number> {
  const { id: range, epoch, splitAt } = await nodes.largestRange();
  // A single queue may begin its range already, so the cut lies behind it.
  return reshape(nodes, '/kv/split', { range, key: splitAt || 'default/e' }, epoch);
}

async function merge(scene: Scene): Promise<number> {
  const { nodes } = scene;
  if ((await nodes.ranges()).length === 1) await split(scene);
  await nodes.lead(LEADER);
  const { id: range, epoch } = (await nodes.ranges()).at(-2)!;
  return reshape(nodes, '/kv/merge', { range }, epoch);
}

/** Gives an order until the range has left `epoch`, and the number of ranges has changed. */
async function reshape(
  nodes: Nodes,
  route: string,
  order: { range: string; key?: string },
  epoch: number,
): Promise<number> {
  const { length } = await nodes.ranges();
  const isDone = async () => {
    if ((await nodes.ranges()).some(one => one.id === order.range && one.epoch === epoch))
      await nodes.request('POST', route, order);
    return (await nodes.ranges()).length !== length;
  };
  return timed(() => nodes.until(`${route} has taken effect`, isDone));
}

/** Moves a replica from the first node to the spare one. It stays there, so this operation comes last. */
async function move({ nodes }: Scene): Promise<number> {
  await nodes.start(SPARE);
  await nodes.untilWell();
  const { id: range } = await nodes.largestRange();
  const hasMoved = async () =>
    (await nodes.ranges()).some(
      ({ id, members }) => id === range && members.every(({ name }) => name !== storeOf(0)),
    );
  return timed(async () => {
    await nodes.request('POST', '/kv/move', { range, from: storeOf(0), to: storeOf(SPARE) });
    await nodes.until('the replica has moved', hasMoved);
    await nodes.untilWell();
  });
}

async function compact({ nodes }: Scene): Promise<number> {
  await nodes.all[SUBJECT]!.stop();
  const ms = await timed(() => nodes.command(SUBJECT, 'storage', 'compact'));
  await nodes.start(SUBJECT);
  return ms;
}

const backupOf = ({ directory }: Nodes) => path.join(directory, 'backup');

function backup(scene: Scene): Promise<number> {
  scene.backedUp = scene.ledger.copy();
  return timed(() => scene.nodes.command(0, 'backup', backupOf(scene.nodes)));
}

/** Restores the backup into a lone node, and reads it there. The cluster has no traffic meanwhile. */
async function restore(scene: Scene): Promise<number> {
  if (scene.backedUp === undefined) await backup(scene);
  scene.publisher!.bytesPerSecond = 0;
  const directory = path.join(scene.nodes.directory, 'restored');
  const lone = new Nodes(
    await ClusterNode.make(directory, 1, () => SETTINGS, scene.build),
    directory,
    scene.nodes.waitMs,
  );
  await lone.start(0);
  const ms = await timed(() => lone.command(0, 'restore', backupOf(scene.nodes)));
  await readAll('the restored node', lone.all[0]!.port, scene.backedUp!);
  await lone.all[0]!.stop('SIGKILL');
  for (const one of [directory, backupOf(scene.nodes)]) await rm(one, { recursive: true });
  return ms;
}

/** The leader goes last, so that both other nodes return to a leader of the old release. */
export function upgrade({ nodes, build }: Scene): Promise<number> {
  return timed(async () => {
    for (const at of [SUBJECT, 0, LEADER]) {
      await nodes.all[at]!.stop();
      await sleep(ABSENCE_MS);
      nodes.all[at]!.root = build;
      await nodes.start(at);
      await nodes.untilWell();
    }
    nodes.all[SPARE]!.root = build;
  });
}

/** Ends all sessions by a clean start, and waits until their messages are deleted. */
export function deleteQueues({ nodes, ledger }: Scene): Promise<number> {
  const node = nodes.all[LEADER]!;
  return timed(async () => {
    await forEachDevice(ledger.sessions, async session => {
      const client = new Client(node.port, `device-${session}`, true);
      await client.atMost(0);
      client.end();
    });
    // A store renews its metrics once a second.
    await sleep(1500);
    await nodes.until(
      'the queues are deleted',
      async () => !/^shoalmq_undeleted_entries\S* [1-9]/m.test(await node.metrics()),
    );
  });
}
