/** Plays the mixed load (test/support/model/mixed) on simulated nodes. Its runs are meant for tiny builds, in which all buffers fill. */
import { DROP, DROPS, LINK_DROPS } from '../../../../src/common/base/metrics.js';
import { POLL_FRAMES_MAX, RING_BYTES } from '../../../../src/common/rings/rings.js';
import type { Socket, SocketHandler } from '../../model/mixed/client.js';
import { DROP_REASONS, drawLimits, MixedLoad } from '../../model/mixed/mixed.js';
import { hooks } from '../../model/mixed/plugin.js';
import { InlineNode } from '../../unit/broker/mqtt/inline-node.js';
import { DeviceWorld } from '../devices/world.js';
import type { RunSettings } from '../playable.js';
import { type Outcome, played } from '../played.js';
import { SeededRandom } from '../random.js';
import { PEER } from '../sessions/front.js';
import { fail } from '../underlay/checkers.js';
import { World } from '../world.js';
import { LoadSocket } from './socket.js';

const ROUNDS = 8;
const TICK_MS = 100;
const WAIT_MS_MAX = 60_000;

/** The nodes on which the load runs. */
interface Deployment {
  readonly time: World;
  readonly open: (client: SocketHandler) => Socket;
  /** Lets the nodes do some of their work. */
  readonly step: (load: MixedLoad) => void;
  /** Lets the nodes work for one tick. */
  readonly tick: (load: MixedLoad) => void;
  readonly dropped: () => number;
}

type Deploy = (
  seed: number,
  random: SeededRandom,
  limits: Record<string, number>,
  size: number,
) => Deployment;

/** One node on real rings. Its threads take turns in any order, and some of them fall far behind. */
const standalone: Deploy = (seed, random, limits, size) => {
  const time = new World(seed);
  const shards = size || 1 + random.below(4);
  const isInCluster = random.chance(0.2);
  const rings = { ringBytes: RING_BYTES, pollFramesMax: POLL_FRAMES_MAX };
  const node = new InlineNode({ ...rings, shards, isInCluster, limits, ...hooks });
  time.trace.note(
    'event',
    'node',
    `has ${shards} mqtt threads${isInCluster ? ' without shared tables' : ''}`,
  );
  let sockets: LoadSocket[] = [];
  let running = node.peers;
  const work = (load: MixedLoad): boolean => {
    for (const socket of random.sample(sockets, sockets.length)) if (random.chance(0.7)) socket.up(random);
    node.turn(random.pick(running));
    const hasOutput = sockets.filter(socket => socket.down()).length > 0;
    load.flush();
    if (node.errors.length > 0) fail(`logged: ${JSON.stringify(node.errors)}`);
    return hasOutput || sockets.some(({ hasInput }) => hasInput);
  };
  const tick = (load: MixedLoad) => {
    running = node.peers;
    for (let quiet = 0; quiet < 4 * running.length;) quiet = work(load) ? 0 : quiet + 1;
    for (node.pump(); work(load);) node.pump();
    node.advance(TICK_MS);
    time.run(TICK_MS);
    sockets = sockets.filter(({ closed }) => !closed);
    work(load);
  };
  return {
    time,
    tick,
    open: client => {
      sockets.push(node.accept(random.below(shards), later => new LoadSocket(client, later)));
      return sockets.at(-1)!.socket;
    },
    step: load => {
      if (random.chance(0.02)) return tick(load);
      if (random.chance(0.2)) running = random.sample(node.peers, node.peers.length - random.below(3));
      for (let turns = random.pick([1, 3, 10, 30]); turns > 0; turns--) work(load);
    },
    dropped: () => DROP_REASONS.reduce((sum, reason) => sum + node.drops(DROP[reason]), 0),
  };
};

/** Whole nodes with links, a session dictionary and replicated ranges. */
const cluster: Deploy = (seed, random, limits, size) => {
  const world = new DeviceWorld(seed, size || 3, undefined, { limits, ...hooks }).form();
  const { time } = world;
  const sockets = new Map<LoadSocket, (work: () => void) => void>();
  const run = (load: MixedLoad, ms: number) => {
    for (let left = ms; left > 0; left--) {
      for (const [socket, post] of sockets) if (socket.hasInput) post(() => socket.up(random));
      time.run(1);
      for (const socket of sockets.keys()) if (!socket.down() && socket.closed) sockets.delete(socket);
      load.flush();
    }
  };
  return {
    time,
    open: client => {
      const { shard, threads } = random.pick(world.nodes);
      const post = (work: () => void) => threads[PEER.MQTT]!.post(work);
      const socket = new LoadSocket(client, post);
      socket.handler = shard.accept(socket);
      sockets.set(socket, post);
      return socket.socket;
    },
    step: load => run(load, random.pick([0, 0, 1, 1, 3, 20])),
    tick: load => run(load, TICK_MS),
    dropped: () => {
      const slots = [LINK_DROPS, ...DROP_REASONS.map(reason => DROPS + DROP[reason])];
      for (const { store } of world.nodes) store.ranges.inbox.measure(store.counters);
      const blocks = world.nodes.flatMap(({ counters, store }) => [counters, store.counters]);
      return blocks
        .flatMap(({ values }) => slots.map(slot => values[slot]!))
        .reduce((sum, count) => sum + count);
    },
  };
};

export const OVERLOAD_SCENARIOS = [
  {
    name: 'overload-node',
    about: 'one node whose threads fall behind; --hosts sets its mqtt threads',
    deploy: standalone,
  },
  { name: 'overload-cluster', about: 'three nodes with links and replicated ranges', deploy: cluster },
];

export function playOverload(
  { deploy }: { readonly deploy: Deploy },
  { seed, hosts }: RunSettings,
  follow?: (line: string) => void,
): Outcome {
  const random = new SeededRandom(seed);
  const { limits, mayOverflow } = drawLimits(random.fork('limits'));
  const { time, open, step, tick, dropped } = deploy(seed, random.fork('nodes'), limits, hosts);
  time.trace.follow = follow;
  const note = (who: string, words: string) => time.trace.note('event', who, words);
  note('node', `has the limits ${JSON.stringify(limits)}`);
  const load = new MixedLoad({
    random: random.fork('load'),
    label: '',
    rounds: ROUNDS,
    isPrompt: true,
    mayOverflow,
    open,
    note,
  });
  const check = () => load.ledger.faults.length === 0 || fail(load.ledger.faults[0]!);
  return played(time, () => {
    for (const wait of load.play()) {
      if (wait === undefined) step(load);
      for (const endMs = time.nowMs + WAIT_MS_MAX; check() && wait?.(dropped()) !== undefined; tick(load))
        if (time.nowMs > endMs) fail(wait(dropped())!);
    }
    const counts = { messages: load.ledger.messages.length, dropped: dropped() };
    return Object.entries(counts).map(([what, count]) => ({ what, text: String(count) }));
  });
}
