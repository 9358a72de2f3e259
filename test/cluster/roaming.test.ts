/**
 * Persistent sessions on three nodes that die, freeze and come back, while their clients go from one to another and
 * their ranges divide and merge: nothing acknowledged is lost, order holds, and QoS 2 and wills come once.
 */

import { beforeAll, expect, it } from 'vitest';
import { askAdmin } from '../../src/admin/io/client.js';
import { sleep } from '../e2e/client/client.js';
import { type ClusterHost, expectWhole, keepersOf, NEWS_MS, useCluster } from '../e2e/cluster-host.js';
import { eventually, Member, Publisher, Subscriber } from '../e2e/crash-load.js';
import { seeded } from '../e2e/seeded.js';
import { HUNG_MS } from '../hung.js';
import { percentile } from './roaming-clients.js';
import { Mortals } from './will-clients.js';

/** How often a node dies or freezes, and how long all go on between. */
const FAULTS = Number(process.env.SHOALMQ_FAULTS ?? 2);
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? 1_500);
const SEED = Number(process.env.SHOALMQ_SEED ?? Math.floor(Math.random() * 2 ** 31));
/** Of the faults; the others are freezes. */
const KILL_SHARE = Number(process.env.SHOALMQ_KILL_SHARE ?? 0.7);
/** Clients that get nothing, and only tell how long it takes to have a session again. */
const IDLERS = 30;
const FROZEN_MS = 3_000;
const DRAIN_MS = 40_000;
const STAY_MS = 4_000;
const QUEUE = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };

const random = seeded(SEED);
const hosts = useCluster({ ...QUEUE, 'threads.mqtt': 2 });
/** Those that clients go to. */
const serving = new Set<ClusterHost>();
/** From the loss of a client's node to its next CONNACK. */
const absencesMs: number[] = [];
let faultMs = 0;
let isOver = false;

beforeAll(() => {
  for (const host of hosts) serving.add(host);
});

function anyHost(): ClusterHost {
  const living = [...serving];
  return living[Math.floor(random() * living.length)]!;
}

/** Connects somewhere, stays a while, and goes somewhere else, or has to. Gives the longest time without a connection. */
async function roam(client: Publisher | Subscriber): Promise<number> {
  let longestMs = 0;
  let lostMs: number | undefined;
  while (!isOver) {
    const sinceMs = performance.now();
    let host = anyHost();
    while (
      !(await client.connect(host.broker).then(
        () => true,
        () => false,
      ))
    ) {
      await sleep(50);
      host = anyHost();
    }
    longestMs = Math.max(longestMs, performance.now() - sinceMs);
    if (lostMs !== undefined) absencesMs.push(performance.now() - lostMs);
    if (client instanceof Publisher) client.run();
    const untilMs = performance.now() + random() * STAY_MS;
    while (!isOver && client.isConnected && serving.has(host) && performance.now() < untilMs) await sleep(20);
    if (isOver) break;
    lostMs = serving.has(host) ? undefined : faultMs;
    if (client instanceof Publisher) client.pause();
    client.leave();
  }
  return longestMs;
}

/** Divides and merges as an operator would, who is refused now and then. Gives how often it was done. */
async function reshape(): Promise<number> {
  let done = 0;
  while (!isOver) {
    await sleep(BETWEEN_MS * random());
    if (await reshapeOnce(anyHost()).catch(() => false)) done++;
  }
  return done;
}

async function reshapeOnce({ port }: ClusterHost): Promise<boolean> {
  const order = async (kind: string, body: object) =>
    (await askAdmin(port, 'POST', `/kv/${kind}`, body)).state === 'done';
  const { ranges } = await askAdmin(port, 'GET', '/kv/ranges');
  const [lower, upper] = ranges.filter(({ service }) => service === 'sessions');
  if (upper === undefined)
    return order('split', { range: lower.id, key: `default/${random() < 0.5 ? 'near' : 'roam2'}` });
  if (upper.leader.name !== lower.leader.name)
    await order('transfer', { range: upper.id, to: lower.leader.name });
  return order('merge', { range: lower.id });
}

async function kill(victim: ClusterHost): Promise<void> {
  await victim.broker.kill9();
  await sleep(BETWEEN_MS);
  await victim.broker.launch();
}

async function freeze(victim: ClusterHost): Promise<void> {
  const pid = victim.broker.process!.pid!;
  process.kill(pid, 'SIGSTOP');
  await sleep(FROZEN_MS);
  process.kill(pid, 'SIGCONT');
}

it(`${FAULTS} faults: all that was acknowledged arrives, in order, QoS 2 once (seed ${SEED})`, {
  timeout: HUNG_MS + FAULTS * (BETWEEN_MS * 2 + 20_000),
}, async () => {
  const publishers = [1, 2, 1, 2].map((qos, at) => new Publisher(`roam${at}`, qos as 1 | 2));
  const subscribers = ['near', 'far'].map(name => new Subscriber(name, 'crash/flow/+'));
  const shared = new Map();
  subscribers.push(...['a', 'z'].map(name => new Member(name, '$share/g/crash/flow/+', shared)));
  const mortals = new Mortals();
  const others = [
    mortals.mourner,
    ...Array.from({ length: IDLERS }, (_, at) => new Subscriber(`idle${at}`, 'nothing')),
  ];
  for (const subscriber of [...subscribers, ...others]) await subscriber.connect(anyHost().broker);
  const clients = [...publishers, ...subscribers, ...others];
  const roaming = clients.map(roam);
  mortals.begin(() => anyHost().broker);
  const reshaping = reshape();
  const victims = [...new Set([...hosts, ...keepersOf(hosts)])];
  for (let fault = 0; fault < FAULTS; fault++) {
    await sleep(BETWEEN_MS);
    const victim = victims[Math.floor(random() * victims.length)]!;
    expect(await victim.broker.metric('shoalmq_thread_restarts_total')).toBe(0);
    serving.delete(victim);
    faultMs = performance.now();
    await (random() < KILL_SHARE ? kill(victim) : freeze(victim));
    await expectWhole(hosts, NEWS_MS);
    if (hosts.includes(victim)) serving.add(victim);
  }
  for (const publisher of publishers) publisher.end();
  await eventually(() => publishers.every(publisher => publisher.isIdle), DRAIN_MS);
  const complete = () =>
    subscribers.every(subscriber => publishers.every(({ name, sent }) => subscriber.count(name) === sent));
  await eventually(complete, DRAIN_MS);
  const wills = await mortals.settle();
  isOver = true;
  const withoutMs = Math.max(...(await Promise.all(roaming)));
  const owed = publishers.filter(publisher => !publisher.isIdle).map(publisher => publisher.owed);
  const missing = subscribers.flatMap(subscriber =>
    publishers
      .filter(({ name, sent }) => subscriber.count(name) !== sent)
      .map(({ name, sent }) => `${subscriber.name} has ${subscriber.count(name)} of ${sent} from ${name}`),
  );
  const faults = clients.flatMap(client => client.faults).slice(0, 20);
  expect([...owed, ...missing, ...wills, ...faults]).toEqual([]);
  const total = publishers.reduce((sum, { sent }) => sum + sent, 0);
  expect(total).toBeGreaterThan(FAULTS * 100);
  const reshapes = await reshaping;
  expect(reshapes).toBeGreaterThan(0);
  const [p50, p99] = [50, 99].map(percent => Math.round(percentile(absencesMs, percent)));
  console.log(
    `roaming: seed ${SEED}, ${FAULTS} faults, ${reshapes} divisions and merges, ${total} messages, ${mortals.dead.length} wills; ${absencesMs.length} lost their node and were served after ${p50} ms (p50), ${p99} ms (p99); no client was without a session for longer than ${Math.round(withoutMs)} ms`,
  );
});
