import { ByteReader, ByteWriter } from '../../../src/base/bytes.js';
import type { Features, Limits } from '../../../src/config/limits.js';
import { Message, readMessage } from '../../../src/contract/message.js';
import { KIND_TOPIC, SERVICE } from '../../../src/kv/keys.js';
import { keyOf } from '../../../src/ops/storage/ranges.js';
import type { Authenticator } from '../../../src/plugin/plugin.js';
import { topicKey } from '../../../src/retain/topic-key.js';
import { LAN, type LinkRule, Network } from '../network.js';
import { NodeClock } from '../node.js';
import type { SeededRandom } from '../random.js';
import { TENANT } from '../sessions/front.js';
import { fail } from '../underlay/checkers.js';
import { World } from '../world.js';
import { WholeNode } from './node.js';

const FORMED_MS_MAX = 60_000;
const VOTERS = 3;

/** The settings in which all nodes differ from the defaults. */
export interface NodeSettings {
  readonly limits?: Partial<Limits>;
  readonly features?: Partial<Features>;
  readonly deviceTopics?: readonly string[];
  readonly authenticator?: Authenticator;
}

/** Ends a fault. */
export type Repair = () => void;

/** A cluster of whole nodes, and the faults that it can have. Scripted tests use it too. */
export class DeviceWorld {
  readonly time: World;
  readonly network: Network;
  readonly random: SeededRandom;
  readonly nodes: WholeNode[] = [];
  readonly settings: NodeSettings;
  isFormed = false;

  constructor(seed: number, size: number, delayMs = LAN.delayMs, settings: NodeSettings = {}) {
    this.settings = settings;
    const time = (this.time = new World(seed));
    const random = (this.random = time.random.fork('devices'));
    this.network = new Network(time);
    this.network.isTraced = false;
    time.trace.format = about => (about as { host?: { name: string } }).host?.name ?? '';
    this.network.settings = { ...LAN, delayMs };
    for (let at = 1; at <= size; at++) {
      const node = this.network.addNode(`n${at}`, `n${at}`);
      node.clock = new NodeClock(time, random.between(0, 1e6), random.between(-5000, 5000), 0);
      this.nodes.push(new WholeNode(this, node));
    }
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
    const isReady = ({ store: { ranges } }: WholeNode) =>
      ranges.isStored &&
      ranges.isLed &&
      [...ranges.raft.replicas].every(
        ({ raft, descriptor }) =>
          descriptor?.changing === false && raft.configuration.voters.length === VOTERS,
      );
    this.until(() => (this.nodes.every(isReady) ? undefined : 'the cluster does not form'), FORMED_MS_MAX);
    this.isFormed = true;
    return this;
  }

  /** Asks the leader of a range to split it at a client id or a topic. */
  split(service: number, name: string): void {
    const key = keyOf(service, `${TENANT}/${name}`);
    for (const {
      store: { ranges },
    } of this.nodes) {
      const replica = ranges.serviceOf(service).proposer.directory.replicaAt(key);
      if (replica?.isLeader)
        ranges.raft.split(replica.rangeId, replica.descriptor!.epoch, 1 + this.random.u32(), 1, key);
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
    one.node.pause();
    return () => {
      this.note(one.node.label, 'continues');
      one.resume();
    };
  }

  slowDisk({ node, store }: WholeNode, flushMs: number): Repair {
    this.note(node.label, `needs ${flushMs} ms for a flush`);
    store.disk.flushMs = flushMs;
    return () => {
      this.note(node.label, 'has a fast disk again');
      store.disk.flushMs = 0;
    };
  }
}
