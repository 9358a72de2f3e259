/** These watch what a load does to others. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { RangesReport } from '../../src/admin/ops/storage/ranges.js';
import type { Nodes } from '../large/nodes.js';
import { quantile } from '../statistics.js';
import { LightClient } from './light-client.js';

const PROBE_MS = 50;
const LEADERS_MS = 250;

/** Starts a persistent client that sends itself messages. The result ends it, and returns the p99 of its PUBACKs in ms. */
export async function startBystander(port: number): Promise<() => number> {
  const name = Buffer.from('bystander');
  const client = await new LightClient(port).connect(`${name}`, { clean: false });
  await client.subscribe(`${name}`, 1);
  const sentMs: number[] = [];
  const waitsMs: number[] = [];
  client.onPuback = isAccepted => {
    const waitMs = performance.now() - sentMs.shift()!;
    waitsMs.push(isAccepted ? waitMs : Number.POSITIVE_INFINITY);
  };
  const timer = setInterval(() => {
    sentMs.push(performance.now());
    client.publish(name, name, 1, false);
    client.flush();
  }, PROBE_MS).unref();
  return () => {
    clearInterval(timer);
    client.end();
    return quantile([...waitsMs, ...sentMs.map(ms => performance.now() - ms)], 0.99);
  };
}

/** Counts how often a range loses its leader, until `isDone` returns true. That includes handovers. */
export async function countElections(nodes: Nodes, isDone: () => boolean): Promise<number> {
  if (nodes.all.length === 1) return 0;
  const leaders = new Map<string, string | undefined>();
  let elections = 0;
  for (; !isDone(); await sleep(LEADERS_MS))
    for (const { id, leader } of (await nodes.request<RangesReport>('GET', '/kv/ranges')).ranges) {
      if (leaders.get(id) !== undefined && leaders.get(id) !== leader?.id) elections++;
      leaders.set(id, leader?.id);
    }
  return elections;
}

/** Returns the number of handovers that the nodes have ordered so far to spread the leaders. */
export async function countHandovers(nodes: Nodes): Promise<number> {
  const metrics = (await Promise.all(nodes.all.map(node => node.metrics()))).join('');
  const counts = metrics.matchAll(/^shoalmq_kv_balancer_commands_total.*"leader-spread".* (\d+)$/gm);
  return [...counts].reduce((sum, [, count]) => sum + Number(count), 0);
}
