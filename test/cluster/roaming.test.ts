/**
 * Persistent clients move between three nodes that are killed, frozen and restarted, while the ranges of their sessions
 * split and merge. Nothing acknowledged is lost, order holds, and QoS 2 messages and wills arrive exactly once.
 *
 * `SHOALMQ_FAULTS=32 SHOALMQ_BETWEEN_MS=5500 SHOALMQ_KILL_SHARE=1` makes a long run with kills only.
 */
import { expect, it, onTestFinished } from 'vitest';
import { TIMINGS } from '../../src/common/base/timings.js';
import { awaitDelivery, faultsOf, percentile } from '../support/cluster/roaming-clients.js';
import { WillClients } from '../support/cluster/will-clients.js';
import { sleep } from '../support/e2e/client/client.js';
import {
  type ClusterHost,
  expectReplicated,
  expectWhole,
  LARGE_QUEUES,
  storageNodesOf,
  useCluster,
} from '../support/e2e/cluster-host.js';
import { Member, Publisher, Subscriber } from '../support/e2e/crash-load.js';
import { eventually } from '../support/e2e/deadline.js';
import { HUNG_MS } from '../support/hung.js';
import { randomFor } from '../support/seed.js';

const FAULTS = Number(process.env.SHOALMQ_FAULTS ?? 2);
/** The cluster is left alone for this long before each fault, and a killed node stays down for as long. */
const BETWEEN_MS = Number(process.env.SHOALMQ_BETWEEN_MS ?? TIMINGS.electionTimeoutMaxMs);
/** The first fault and this part of the later ones are kills, and the others are freezes. */
const KILL_SHARE = Number(process.env.SHOALMQ_KILL_SHARE ?? 0.7);
/** A frozen leader is replaced within this time, and no request has waited long enough to be refused. */
const FROZEN_MS = 3 * TIMINGS.electionTimeoutMinMs;
/** A client moves to another node after a random time up to this. */
const CONNECTED_MS_MAX = 4 * TIMINGS.probeIntervalMs;
/** Idle clients receive nothing. They only measure how long it takes to resume a session. */
const IDLE_CLIENTS = 30;

const hosts = useCluster({ ...LARGE_QUEUES, 'threads.mqtt': 2 });
/** Clients avoid the node that is currently killed or frozen. */
let victim: ClusterHost | undefined;
let faultAtMs = 0;
let isOver = false;
/** The milliseconds between the fault of a client's node and the client's next CONNACK. */
const absencesMs: number[] = [];

const healthyHosts = () => hosts.filter(host => host !== victim);

/** Moves `client` from node to node until the test is over. Returns its longest time without a connection. */
async function roam(client: Publisher | Subscriber): Promise<number> {
  const random = randomFor(client.name);
  let longestMs = 0;
  let lostAtMs: number | undefined;
  while (!isOver) {
    const sinceMs = performance.now();
    const host = await eventually(async () => {
      const chosen = random.pick(healthyHosts());
      if (!isOver) await client.connect(chosen.broker);
      return chosen;
    });
    longestMs = Math.max(longestMs, performance.now() - sinceMs);
    if (lostAtMs !== undefined) absencesMs.push(performance.now() - lostAtMs);
    if (client instanceof Publisher) client.run();
    const untilMs = performance.now() + random.between(0, CONNECTED_MS_MAX);
    while (!isOver && client.isConnected && host !== victim && performance.now() < untilMs) await sleep(20);
    if (isOver) break;
    lostAtMs = host === victim ? faultAtMs : undefined;
    if (client instanceof Publisher) client.pause();
    client.leave();
  }
  return longestMs;
}

/** Splits the range of the sessions, or merges its halves. Returns false if the cluster refuses. */
async function splitOrMerge(host: ClusterHost, splitKey: string): Promise<boolean> {
  const order = async (kind: string, body: object) =>
    (await host.ask('POST', `/kv/${kind}`, body)).state === 'done';
  const { ranges } = await host.ask('GET', '/kv/ranges');
  const [lower, upper] = ranges.filter(({ service }) => service === 'sessions');
  if (upper === undefined) return order('split', { range: lower.id, key: splitKey });
  if (upper.leader.name !== lower.leader.name)
    await order('transfer', { range: upper.id, to: lower.leader.name });
  return order('merge', { range: lower.id });
}

let reshapes = 0;

async function keepReshaping(): Promise<void> {
  const random = randomFor('reshapes');
  while (!isOver) {
    await sleep(random.between(0, 2 * BETWEEN_MS));
    const splitKey = random.pick(['default/near', 'default/roam2']);
    if (await splitOrMerge(random.pick(healthyHosts()), splitKey).catch(() => false)) reshapes++;
  }
}

async function kill({ broker }: ClusterHost): Promise<void> {
  await broker.kill9();
  await sleep(BETWEEN_MS);
  await broker.launch();
}

async function freeze(host: ClusterHost): Promise<void> {
  host.signal('SIGSTOP');
  await sleep(FROZEN_MS);
  host.signal('SIGCONT');
}

async function causeFaults(): Promise<void> {
  const random = randomFor('faults');
  const candidates = [...new Set([...hosts, ...storageNodesOf(hosts)])];
  for (let fault = 0; fault < FAULTS; fault++) {
    await sleep(BETWEEN_MS);
    const chosen = random.pick(candidates);
    expect(await chosen.broker.metric('shoalmq_thread_restarts_total')).toBe(0);
    victim = chosen;
    faultAtMs = performance.now();
    await (random.chance(KILL_SHARE) || fault === 0 ? kill(chosen) : freeze(chosen));
    await expectWhole(hosts);
    await expectReplicated(hosts);
    victim = undefined;
  }
}

it(`through ${FAULTS} faults every acknowledged message arrives in order, and once at QoS 2`, {
  timeout: HUNG_MS + FAULTS * (BETWEEN_MS * 2 + 20_000),
}, async () => {
  onTestFinished(() => {
    isOver = true;
  });
  const random = randomFor('first connections and wills');
  const anywhere = () => random.pick(healthyHosts()).broker;
  const publishers = [1, 2, 1, 2].map((qos, at) => new Publisher(`roam${at}`, qos as 1 | 2));
  const shared = new Map();
  const subscribers = [
    ...['near', 'far'].map(name => new Subscriber(name, 'crash/flow/+')),
    ...['a', 'z'].map(name => new Member(name, '$share/g/crash/flow/+', shared)),
  ];
  const wills = new WillClients();
  const idle = Array.from({ length: IDLE_CLIENTS }, (_, at) => new Subscriber(`idle${at}`, 'nothing'));
  for (const subscriber of [...subscribers, wills.watcher, ...idle]) await subscriber.connect(anywhere());
  const clients = [...publishers, ...subscribers, wills.watcher, ...idle];
  const roaming = clients.map(roam);
  wills.start(anywhere);
  const reshaping = keepReshaping();
  const sent = () => publishers.reduce((sum, publisher) => sum + publisher.sent, 0);

  await causeFaults();
  await eventually(() => {
    expect(sent()).toBeGreaterThan(FAULTS * 100);
    expect(reshapes).toBeGreaterThan(0);
  });
  const undelivered = await awaitDelivery(publishers, subscribers);
  const missingWills = await wills.settle();
  isOver = true;
  const longestMs = Math.round(Math.max(...(await Promise.all(roaming))));
  await reshaping;
  expect([...undelivered, ...missingWills, ...faultsOf(clients)]).toEqual([]);
  console.log(
    `roaming: ${FAULTS} faults, ${reshapes} splits and merges, ${sent()} messages, ${wills.dropped.length} wills; ` +
      `${absencesMs.length} clients lost their node and were served after ${percentile(absencesMs, 50)} ms (p50) and ` +
      `${percentile(absencesMs, 99)} ms (p99); no client was without a session for longer than ${longestMs} ms`,
  );
});
