import { keyOf } from '../../../../src/admin/ops/storage/ranges.js';
import type { Features, Limits } from '../../../../src/broker/config/limits.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { Message, readMessage } from '../../../../src/common/contract/message.js';
import type { Authenticator } from '../../../../src/common/plugin/plugin.js';
import { KIND_TOPIC, SERVICE } from '../../../../src/storage/kv/keys.js';
import { ROLE } from '../../../../src/storage/kv/replicated/descriptor.js';
import { topicKey } from '../../../../src/storage/retain/topic-key.js';
import { LAN, type LinkRule, Network } from '../network.js';
import { NodeClock } from '../node.js';
import type { SeededRandom } from '../random.js';
import { TENANT } from '../sessions/front.js';
import { fail } from '../underlay/checkers.js';
import { VirtualClock } from '../virtual-clock.js';
import { World } from '../world.js';
import { type Delays, STEADY_DELAYS } from './delays.js';
import { type Shape, WholeNode } from './node.js';
import type { StoreThread } from './store.js';

const FORMED_MS_MAX = 60_000;
const VOTERS = 3;

/** The settings in which all nodes differ from the defaults. */
export interface NodeSettings {
  readonly limits?: Partial<Limits>;
  readonly features?: Partial<Features>;
  readonly deviceTopics?: readonly string[];
  readonly authenticator?: Authenticator;
  /** The threads of each node. The default is one of each kind. */
  readonly shapes?: readonly Shape[];
  readonly delays?: Delays;
  readonly commitDelayMs?: number;
  /** The time of a flush on a healthy disk. */
  readonly flushMs?: number;
}

/** Ends a fault. */
export type Repair = () => void;

/** A lone node or a cluster of whole nodes, and the faults that it can have. Scripted tests use it too. */
export class DeviceWorld {
  readonly time: World;
  readonly network: Network;
  readonly random: SeededRandom;
  readonly clock: VirtualClock;
  readonly delays: Delays;
  readonly size: number;
  /** The latest process of each node. */
  readonly nodes: WholeNode[] = [];
  /** All processes that have run, by their ids. */
  readonly processes = new Map<number, WholeNode>();
  readonly settings: NodeSettings;
  /** The indexes of a node and of another one that it has given up. */
  readonly givenUp: [number, number][] = [];
  /** The indexes of a node and of another one to which a fault has kept it from sending. */
  readonly blocked: [number, number][] = [];
  /** The indexes of the nodes that have stood still, wholly or in part. */
  readonly stalled = new Set<number>();
  isFormed = false;

  constructor(seed: number, size: number, delayMs = LAN.delayMs, settings: NodeSettings = {}) {
    this.settings = settings;
    const time = (this.time = new World(seed));
    const random = (this.random = time.random.fork('devices'));
    this.size = size;
    this.delays = settings.delays ?? STEADY_DELAYS;
    this.clock = new VirtualClock(time);
    this.network = new Network(time);
    this.network.isTraced = false;
    time.trace.format = about => (about as { host?: { name: string } }).host?.name ?? '';
    this.network.settings = { ...LAN, delayMs };
    for (let at = 1; at <= size; at++) {
      const node = this.network.addNode(`n${at}`, `n${at}`);
      node.clock = new NodeClock(time, random.between(0, 1e6), random.between(-5000, 5000), 0);
      this.#add(new WholeNode(this, node));
    }
  }

  #add(one: WholeNode): WholeNode {
    this.processes.set(one.id, one);
    this.delayFlushes(one, 0);
    return (this.nodes[one.node.index] = one);
  }

  note(who: string, words: string): void {
    this.time.trace.note('event', who, words);
  }

  /** Advances time until `lack` returns undefined, and fails with its last words after `withinMs`. */
  until(lack: () => string | undefined, withinMs: number): number {
    return this.time.runUntil(() => lack() === undefined, withinMs) ?? fail(lack()!);
  }

  /** Starts the nodes, and waits until all ranges have their voters. */
  form(): this {
    for (const node of this.nodes) node.start(this.nodes[0]!);
    this.until(() => (this.isSettled ? undefined : 'the cluster does not form'), FORMED_MS_MAX);
    this.isFormed = true;
    return this;
  }

  /** True if all stores can serve, and no range is changing. */
  get isSettled(): boolean {
    const voters = Math.min(VOTERS, this.size);
    return this.stores.every(
      ({ ranges }) =>
        ranges.isStored &&
        ranges.isLed &&
        [...ranges.raft.replicas].every(
          ({ raft, descriptor }) =>
            descriptor?.changing === false && raft.configuration.voters.length === voters,
        ),
    );
  }

  get stores(): StoreThread[] {
    return this.nodes.flatMap(({ stores }) => stores);
  }

  /** Asks the leader of a range to split it at a client id or a topic. */
  split(service: number, name: string): void {
    const key = keyOf(service, `${TENANT}/${name}`);
    for (const { ranges } of this.stores) {
      const replica = ranges.serviceOf(service).proposer.directory.replicaAt(key);
      if (replica?.isLeader)
        ranges.raft.split(replica.rangeId, replica.descriptor!.epoch, 1 + this.random.u32(), 1, key);
    }
  }

  /** Asks the leader of a client's range to move each replica to the last store of its node. */
  moveToLastStores(clientId: string): void {
    const key = keyOf(SERVICE.SESSIONS, `${TENANT}/${clientId}`);
    const places = this.nodes
      .slice(0, VOTERS)
      .map(({ stores }) => ({ store: stores.at(-1)!.ranges.raft.id, role: ROLE.VOTER }));
    for (const { ranges } of this.stores) {
      const replica = ranges.inbox.proposer.directory.replicaAt(key);
      if (replica?.isLeader) ranges.raft.configure(replica.rangeId, 1 + this.random.u32(), 1, places);
    }
  }

  /** Returns the different payloads that the nodes retain for a topic. */
  retained(topic: string): string[] {
    const key = topicKey(new ByteWriter(64), SERVICE.RETAINED, TENANT, KIND_TOPIC, Buffer.from(topic)).view();
    const payloadOf = (value: Uint8Array | undefined) =>
      value === undefined
        ? ''
        : Buffer.from(readMessage(new ByteReader(value), new Message()).payload).toString();
    return [...new Set(this.nodes.map(({ store }) => payloadOf(store.disk.get(key))))];
  }

  // -- Faults --------------------------------------------------------------------------------------------------

  others(some: readonly WholeNode[]): WholeNode[] {
    return this.nodes.filter(node => !some.includes(node));
  }

  /** Blocks one direction between nodes. Clients still reach all of them. */
  block(
    from: readonly WholeNode[],
    to: readonly WholeNode[],
    how: Partial<LinkRule> = { isCut: true },
  ): Repair {
    const indexes = (some: readonly WholeNode[]) => new Set(some.map(({ node }) => node.index));
    const names = (some: readonly WholeNode[]) => some.map(({ node }) => node.label).join(' ');
    const words = `${names(from)} cannot send to ${names(to)}: ${JSON.stringify(how)}`;
    for (const one of indexes(from)) for (const other of indexes(to)) this.blocked.push([one, other]);
    return this.network.addRule({ ...how, from: indexes(from), to: indexes(to) }, words);
  }

  cut(some: readonly WholeNode[], others = this.others(some), how?: Partial<LinkRule>): Repair {
    const repairs = [this.block(some, others, how), this.block(others, some, how)];
    return () => {
      for (const repair of repairs) repair();
    };
  }

  freeze(one: WholeNode): Repair {
    this.note(one.node.label, 'stands still');
    this.stalled.add(one.node.index);
    one.node.pause();
    return () => {
      this.note(one.node.label, 'continues');
      one.resume();
    };
  }

  /** The repair starts a new process on the same disks. */
  kill(one: WholeNode): Repair {
    this.note(one.node.label, 'is killed');
    one.kill();
    return () => {
      const disks = one.stores.map(({ disk }) => disk);
      const next = this.#add(new WholeNode(this, one.node, disks));
      this.note(one.node.label, 'starts again');
      next.start(this.others([next])[0] ?? next);
    };
  }

  delayFlushes({ stores }: WholeNode, ms: number): void {
    for (const { disk } of stores) disk.flushMs = (this.settings.flushMs ?? 0) + ms;
  }

  slowDisk(one: WholeNode, flushMs: number): Repair {
    this.note(one.node.label, `needs ${flushMs} ms for a flush`);
    this.delayFlushes(one, flushMs);
    return () => {
      this.note(one.node.label, 'has a fast disk again');
      this.delayFlushes(one, 0);
    };
  }
}
