/**
 * The cluster's map stays linearizable while its nodes are killed, frozen, cut off and out of disk space. The nodes run
 * in network namespaces, each on a small disk of its own. Calls go through all of them, and through two frontends that
 * store nothing and suffer no fault.
 *
 * Each round strikes either a minority, and the frontends must write while the faults last, or any number of nodes, and
 * they must write after the repair. `SHOALMQ_KV_SECONDS` sets how long new rounds begin. The seed repeats the order of
 * the faults, but not their timing.
 */
import { describe, expect, it, onTestFinished } from 'vitest';
import { MapLoad } from '../../support/cluster/map-load.js';
import { NetnsCluster, placesOf } from '../../support/cluster/netns/cluster.js';
import type { NetnsNode } from '../../support/cluster/netns/node.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { sleep } from '../../support/e2e/client/client.js';
import { expectReplicated, FRONTEND } from '../../support/e2e/cluster-host.js';
import { HUNG_MS } from '../../support/hung.js';
import { seconds } from '../../support/long/measurements.js';
import { SmallDisk } from '../../support/long/netns/small-disk.js';
import { randomFor } from '../../support/seed.js';
import type { SeededRandom } from '../../support/sim/random.js';

const DURATION_MS = 1_000 * Number(process.env.SHOALMQ_KV_SECONDS ?? 20);
const FRONTENDS = 2;
/** Some faults end before the membership protocol notices them, and others last longer. */
const FAULT_MS_MAX = 8_000;
const LOAD = { keys: 12, workers: 2, pauseMs: 40, padding: 200 };

interface Scene {
  readonly cluster: NetnsCluster;
  readonly disks: ReadonlyMap<NetnsNode, SmallDisk>;
  readonly random: SeededRandom;
}

/** A fault returns its name for the printed story. */
type Fault = (scene: Scene, victims: readonly NetnsNode[]) => Promise<string>;

const FAULTS: readonly Fault[] = [
  async (_, victims) => {
    await Promise.all(victims.map(node => node.kill9()));
    return 'kill -9';
  },
  async (_, victims) => {
    for (const node of victims) node.signal('SIGSTOP');
    return 'SIGSTOP';
  },
  async ({ cluster }, victims) => {
    await cluster.isolate(victims);
    return 'cut off';
  },
  async ({ cluster, random }, victims) => {
    const isInbound = random.chance(0.5);
    const [receivers, senders] = isInbound
      ? [victims, cluster.others(victims)]
      : [cluster.others(victims), victims];
    for (const { place } of receivers) await cluster.network.dropFrom(place, placesOf(senders));
    return isInbound ? 'drop packets to' : 'drop packets from';
  },
  async ({ disks }, victims) => {
    for (const node of victims) disks.get(node)!.fill();
    return 'fill the disk of';
  },
];

/** Causes one or two kinds of fault, each on some of `candidates`. Returns a description. */
async function strike(scene: Scene, candidates: readonly NetnsNode[]): Promise<string> {
  const { random } = scene;
  const descriptions: string[] = [];
  for (const fault of random.sample(FAULTS, random.chance(0.35) ? 2 : 1)) {
    const chosen = candidates.filter(() => random.chance(0.7));
    const victims = chosen.length === 0 ? candidates : chosen;
    descriptions.push(`${await fault(scene, victims)} ${victims.map(({ name }) => name).join(' ')}`);
    if (random.chance(0.5)) await sleep(random.between(0, 1_000));
  }
  return descriptions.join(', ');
}

async function repair({ cluster, disks }: Scene): Promise<void> {
  for (const disk of disks.values()) disk.free();
  for (const node of cluster.nodes) node.signal('SIGCONT');
  await cluster.network.heal();
  await Promise.all(cluster.nodes.filter(node => !node.isRunning).map(node => node.start()));
}

async function playRound(scene: Scene, load: MapLoad, story: string[]): Promise<void> {
  const { cluster, random } = scene;
  const stores = [...scene.disks.keys()];
  const frontends = cluster.others(stores);
  const isMinority = random.chance(0.5);
  const count = 1 + random.below(isMinority ? (stores.length - 1) / 2 : stores.length);
  story.push(await strike(scene, random.sample(stores, count)));
  const lasting = sleep(random.between(500, FAULT_MS_MAX));
  if (isMinority) story.push(`  the frontends write after ${seconds(await load.awaitWrites(frontends))}`);
  await lasting;
  await repair(scene);
  story.push(`  repaired; the frontends write after ${seconds(await load.awaitWrites(frontends))}`);
  await sleep(random.between(200, 3_000));
}

describe.skipIf(await lacksNamespaces())('the map on nodes in network namespaces', () => {
  it.for([3, 5])(
    'is linearizable on %i voters that are killed, frozen, cut off and out of disk space',
    { timeout: HUNG_MS + 2 * DURATION_MS },
    async voters => {
      const cluster = new NetnsCluster();
      const disks = Array.from({ length: voters }, () => new SmallDisk());
      const story = [`the map on ${voters} voters:`];
      let load: MapLoad | undefined;
      onTestFinished(async ({ task }) => {
        console.log(story.join('\n  '));
        if (task.result?.state === 'fail') cluster.printLogs();
        await Promise.all([load?.stop(), cluster.close()]);
        for (const disk of disks) disk.close();
      });
      await cluster.open([
        ...disks.map(({ path }) => ({ 'node.dataDir': path, 'storage.durability': 'flush' })),
        ...Array.from({ length: FRONTENDS }, () => FRONTEND),
      ]);
      const { nodes } = cluster;
      // With a vote on every store, a fault on fewer than half of them always leaves a majority.
      await nodes[0].ask('POST', '/kv/rules', { set: { voters } });
      await expectReplicated(nodes, voters);
      load = new MapLoad(nodes, LOAD);
      await load.awaitWrites(nodes);

      const random = randomFor(`faults on ${voters} voters`);
      const scene = { cluster, random, disks: new Map(disks.map((disk, at) => [nodes[at], disk])) };
      const endMs = performance.now() + DURATION_MS;
      do await playRound(scene, load, story);
      while (performance.now() < endMs);
      await load.awaitWrites(nodes);
      story.push(await load.expectLinearizable(nodes.at(-1)));
      expect(nodes.flatMap(({ threadDeaths }) => threadDeaths)).toEqual([]);
    },
  );
});
