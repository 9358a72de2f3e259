/**
 * Five nodes in network namespaces, each with only some ranges of sessions, are cut off or fall sick. The full run has
 * twenty faults, and prints how long the healthy nodes take for a PUBACK from 15 s into each kind of them.
 *
 * `SHOALMQ_FAULTS=20` makes the full run.
 */
import { describe, expect, it, onTestFinished } from 'vitest';
import { placesOf, useNetnsCluster } from '../../support/cluster/netns/cluster.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { percentile } from '../../support/cluster/roaming-clients.js';
import { connect, sleep, unique } from '../../support/e2e/client/client.js';
import { expectReplicated, expectWhole, LARGE_QUEUES } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { timeOf, useMeasurements } from '../../support/long/measurements.js';
import { AnnouncingDevice } from '../../support/long/netns/announcing-device.js';
import { SlowDiskCluster } from '../../support/long/netns/slow-disks.js';
import { rangesOf, spreadSessions, votersOf } from '../../support/long/spread.js';
import { lacksProgram } from '../../support/requirements.js';
import { randomFor, sized } from '../../support/seed.js';

const FAULTS = Number(process.env.SHOALMQ_FAULTS ?? sized(1, 20));
const MEASURED_FROM_MS = 15_000;
const MEASURED_MS = 2_000;
/** The voters of each range, by its first client id. */
const LAYOUT = { '': ['n1', 'n2', 'n3'], g: ['n3', 'n4', 'n5'], s: ['n1', 'n2', 'n4'] };
const PREFIXES = ['a', 'h', 't'];
const UNREACHED = 'this node does not reach the store of this session';

const cluster = new SlowDiskCluster();
const { nodes } = cluster;
const random = randomFor('sick nodes');

interface Fault {
  readonly name: string;
  /** `victim` leads a range, and `partner` votes in it. The result may be a function that ends the fault. */
  begin(victim: NetnsNode, partner: NetnsNode): unknown;
  readonly harmsPartner?: boolean;
  /** The victim must send its stored subscribers away, and its clean ones must hear of their gap. */
  readonly isolates?: boolean;
  /** The doctor of a healthy node must say this. */
  readonly finding?: RegExp;
}

const restOf = (victim: NetnsNode) => placesOf(cluster.others([victim]));

const KINDS: readonly Fault[] = [
  { name: 'TCP cut', isolates: true, begin: one => cluster.network.block('tcp', one.place, restOf(one)) },
  { name: 'slow disk', finding: /disk of the store \S+ is much slower/, begin: one => cluster.slowDown(one) },
  { name: 'cut', isolates: true, begin: one => cluster.isolate([one]) },
  {
    name: 'single link',
    harmsPartner: true,
    finding: /The link between .* is broken/,
    begin: (one, partner) => cluster.network.cut([one.place], [partner.place]),
  },
  {
    name: 'slow process',
    finding: /keeps standing still/,
    begin: one =>
      alternate(
        () => one.signal('SIGSTOP'),
        400,
        () => one.signal('SIGCONT'),
        100,
      ),
  },
  {
    name: 'freeze',
    begin(one) {
      one.signal('SIGSTOP');
      return () => one.signal('SIGCONT');
    },
  },
  { name: 'one-way cut', isolates: true, begin: one => cluster.network.dropFrom(one.place, restOf(one)) },
  { name: 'two cut off', harmsPartner: true, isolates: true, begin: (...both) => cluster.isolate(both) },
  {
    name: 'flapping',
    begin: one =>
      alternate(
        () => cluster.isolate([one]),
        3_000,
        () => cluster.network.heal(),
        1_500,
      ),
  },
  {
    name: 'cut that heals for TCP only',
    async begin(one) {
      await cluster.isolate([one]);
      for (const node of cluster.others([one]))
        await eventually(async () => expect((await node.members()).lost).toMatchObject([{ name: one.name }]));
      await cluster.network.allow('tcp');
      await expectWhole(nodes);
    },
  },
];

/** Harms and repairs in turn, until the returned function is called. */
function alternate(harm: () => unknown, harmedMs: number, repair: () => unknown, repairedMs: number) {
  let isOver = false;
  const running = (async () => {
    while (!isOver) {
      await harm();
      await sleep(harmedMs);
      await repair();
      await sleep(repairedMs);
    }
  })();
  const stop = () => {
    isOver = true;
    return running;
  };
  onTestFinished(stop);
  return stop;
}

const devices: AnnouncingDevice[] = [];
/** The devices that use only one node. */
const fixed = new Map<NetnsNode, AnnouncingDevice[]>();
const acknowledged: string[] = [];
/** The nodes that the last fault has spared. The others may tell their clients of it during the next one. */
let healthyBefore = nodes;

function addDevices(where: () => NetnsNode, timeoutMs: number): AnnouncingDevice[] {
  const target = () => cluster.targetOf(where());
  const added = [...PREFIXES, 'clean'].map(prefix => {
    const isPersistent = prefix !== 'clean';
    return new AnnouncingDevice({ clientId: unique(prefix), isPersistent, where: target, timeoutMs });
  });
  devices.push(...added);
  return added;
}

/** Publishes to both kinds of devices for `durationMs`, and returns the median times of the PUBACKs. */
async function publishFor(node: NetnsNode, durationMs: number): Promise<string> {
  const endMs = performance.now() + durationMs;
  const medians = ['stored', 'live'].map(async topic => {
    const client = await connect(cluster.targetOf(node), { version: 5 });
    const micros: number[] = [];
    do {
      const [payload, startMs] = [unique('m'), performance.now()];
      const code = await client.publish(topic, payload, { qos: 1 });
      micros.push(1_000 * (performance.now() - startMs));
      if (topic === 'stored' && code < 0x80) acknowledged.push(payload);
      await sleep(100);
    } while (performance.now() < endMs);
    await client.disconnect();
    return `${topic} ${(percentile(micros, 50) / 1_000).toFixed(1)} ms`;
  });
  return (await Promise.all(medians)).join(', ');
}

/** Waits until every device is online, is retained as such, gets new messages, and has all that were stored for it. */
async function expectServed(node: NetnsNode): Promise<void> {
  const idsOf = (some: readonly AnnouncingDevice[]) => some.map(({ options }) => options.clientId);
  const client = await connect(cluster.targetOf(node), { version: 5 });
  const states = new Map<string, string>();
  const probes: string[] = [];
  await eventually(async () => {
    expect(idsOf(devices.filter(({ isOnline }) => !isOnline)), 'offline').toEqual([]);
    probes.push(unique('probe'));
    for (const topic of ['stored', 'live']) await client.publish(topic, probes.at(-1)!, { qos: 1 });
    const unserved = devices.filter(({ received }) => !probes.some(probe => received.has(probe)));
    expect(idsOf(unserved), 'unserved').toEqual([]);
    await client.subscribe('state/+');
    for (const { topic, payload, retain } of client.unread.splice(0))
      if (retain) states.set(topic, `${payload}`);
    expect(
      idsOf(devices).filter(id => states.get(`state/${id}`) !== 'online'),
      'retained',
    ).toEqual([]);
  });
  await client.disconnect();
  for (const { options, received } of devices.filter(({ options }) => options.isPersistent))
    expect(
      acknowledged.filter(payload => !received.has(payload)),
      options.clientId,
    ).toEqual([]);
}

function chooseVictims(): Promise<[NetnsNode, NetnsNode]> {
  return eventually(async () => {
    const range = random.pick(await rangesOf(nodes[0]));
    const voters = nodes.filter(({ name }) => votersOf(range).includes(name));
    const victim = voters.find(({ name }) => range.leader!.name.endsWith(`@${name}`))!;
    return [victim, random.pick(voters.filter(one => one !== victim))];
  });
}

/** Plays one fault, and returns its measurements. A long one lasts until the cluster has reacted. */
async function play(
  { name, begin, harmsPartner, isolates, finding }: Fault,
  isLong: boolean,
): Promise<string> {
  const [victim, partner] = await chooseVictims();
  const healthy = cluster.others(harmsPartner ? [victim, partner] : [victim]);
  const node = random.pick(healthy);
  const [stored, clean] = [fixed.get(victim)!.slice(0, -1), fixed.get(victim)!.at(-1)!];
  const figures = [`usually ${await publishFor(node, MEASURED_MS)}`];
  for (const { reasons } of devices) reasons.length = 0;
  const repair = await begin(victim, partner);
  await publishFor(node, isLong ? MEASURED_FROM_MS : random.between(1_000, 12_000));
  if (isLong) figures.push(`from 15 s on ${await publishFor(node, MEASURED_MS)}`);
  if (isLong && finding) await eventually(async () => expect(`${await node.findings()}`).toMatch(finding));
  if (isLong && isolates)
    await eventually(() => expect(stored.flatMap(one => one.reasons)).toContain(UNREACHED));
  if (typeof repair === 'function') await repair();
  await cluster.network.heal();
  const recovery = await timeOf(async () => {
    await expectWhole(nodes);
    if (isLong && isolates) await eventually(() => expect(`${clean.reasons}`).toContain('was cut off'));
    await expectServed(node);
  });
  // A range on the other side of a cut takes the sessions of this side for disconnected.
  const spared = healthy
    .filter(one => healthyBefore.includes(one))
    .flatMap(one => fixed.get(one)!)
    .filter(({ options }) => !(harmsPartner && options.isPersistent));
  expect
    .soft(
      spared.flatMap(({ reasons }) => reasons),
      `${name}: clients of healthy nodes`,
    )
    .toEqual([]);
  healthyBefore = healthy;
  await expectReplicated(nodes);
  return `${name} (${victim.name}): ${figures.join('; ')}; all served ${recovery} after the heal`;
}

describe.skipIf((await lacksNamespaces()) || lacksProgram('cc'))('five nodes with split ranges', () => {
  useNetnsCluster({ ...LARGE_QUEUES, 'storage.durability': 'flush' }, 5, cluster);
  const measured = useMeasurements('median PUBACK on a healthy node');

  it('serve their clients or tell them, keep the retained states true, and lose no stored message', {
    timeout: HUNG_MS + FAULTS * 60_000,
  }, async () => {
    await expectReplicated(nodes);
    await spreadSessions(nodes[0], LAYOUT);
    onTestFinished(async () => void (await Promise.all(devices.map(device => device.stop()))));
    const placement = randomFor('devices');
    for (const node of nodes) {
      fixed.set(
        node,
        addDevices(() => node, Number.POSITIVE_INFINITY),
      );
      addDevices(() => placement.pick(nodes), 3_000);
    }
    await expectServed(nodes[0]);
    for (let at = 0; at < FAULTS; at++)
      measured.push(await play(KINDS[at % KINDS.length], at < KINDS.length));
    await expectServed(nodes[0]);
    expect(nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
  });
});
