import { FRAME_VERSION, HOST_PEER, type HostList, MODULE } from '../../../../src/common/contract/hosts.js';
import { type HashKeys, hashKeys } from '../../../../src/common/topic/hash.js';
import { weakKeys } from '../../unit/common/topic/weak-keys.js';
import type { SeededRandom } from '../random.js';
import { SimMatch, STORE_PEER } from './match-thread.js';
import { SimMqtt } from './mqtt-thread.js';
import { SimStore } from './store-thread.js';
import { SimThread } from './thread.js';
import type { InterestWorld } from './world.js';

const SHARDS = 2;
const LONG_MS = 30_000;
const LONG_LEVEL = 'x'.repeat(4_000);
/** A filter with this many levels and a wildcard travels as text, so that a table is loaded in several parts. */
const DEEP_LEVELS = '/+'.repeat(30);
const DRIFT = 0.01;
/** The delay between two threads of a node. */
const RING_MS = 0.02;
/** The main thread takes this long to restart a thread. */
const RESTART_MS = 200;

/**
 * One incarnation of a node with a main thread, a match thread, two mqtt threads and perhaps a store
 * thread, which pause together or separately.
 */
export class SimNode {
  readonly world: InterestWorld;
  readonly id: number;
  readonly random: SeededRandom;
  readonly keys: HashKeys;
  readonly shardPeers: readonly number[] = Array.from({ length: SHARDS }, (_, shard) => shard + 1);
  readonly main: SimThread;
  match: SimMatch;
  store: SimStore | undefined;
  readonly mqtt: SimMqtt[] = [];
  isDead = false;
  /** True once the node has joined the cluster, or if it is the first node. */
  isJoined = false;
  private hasOpened = false;
  /** An extra one-way delay of all traffic from and to this node. */
  lagMs = 0;
  /** The bytes sent to the match threads of other nodes. */
  sentBytes = 0;
  /** The world's time at which one of the node's threads last started or resumed. */
  disturbedMs: number;
  /** The world's time at which the node's match thread last started. */
  beganMs: number;
  /** The hosts that the main thread knows, and the numbers that it has given them. */
  private readonly known: SimNode[] = [];
  private readonly numbers = new Map<SimNode, number>();
  private readonly clock: { readonly rate: number; readonly offsetMs: number };

  constructor(world: InterestWorld, id: number) {
    this.world = world;
    this.id = id;
    this.random = world.time.random.fork(`node ${id}`);
    this.keys = (world.hasWeakKeys ? weakKeys : hashKeys)(this.random.u32());
    this.disturbedMs = this.beganMs = world.time.nowMs;
    this.clock = { rate: this.random.between(1 - DRIFT, 1 + DRIFT), offsetMs: this.random.between(0, 1e6) };
    this.main = this.thread('main');
    this.match = this.startMatch();
    this.startStore();
    for (const peer of this.shardPeers) {
      const mqtt = this.startMqtt(peer);
      this.mqtt.push(mqtt);
      this.match.attach(mqtt);
    }
  }

  get label(): string {
    return `n${this.id}`;
  }

  get threads(): readonly SimThread[] {
    const stores = this.store === undefined ? [] : [this.store];
    return [this.main, ...[this.match, ...this.mqtt, ...stores].map(({ thread }) => thread)];
  }

  private thread(name: string): SimThread {
    return new SimThread(this.world.time, this.random, `${this.label}.${name}`, this.clock);
  }

  private startMatch(): SimMatch {
    const thread = this.thread('match');
    const wire = {
      send: (peer: number, bytes: Uint8Array, start: number, end: number) => {
        this.sentBytes += end - start;
        return this.world.send(this, match, peer, bytes.subarray(start, end));
      },
      congested: (peer: number) => this.world.congested(this, match, peer),
    };
    const match: SimMatch = new SimMatch(this, thread, wire);
    return match;
  }

  private startStore(): void {
    const { ranges } = this.world;
    this.store = ranges && new SimStore(this, this.thread('store'), ranges);
  }

  private startMqtt(peer: number): SimMqtt {
    const mqtt = new SimMqtt(this, this.thread(`mqtt${peer}`), peer, this.match);
    for (let n = 0; n < this.world.longFilters; n++) {
      const filter = `${this.label}/${peer}/${n}/${LONG_LEVEL}${n % 6 === 0 ? DEEP_LEVELS : ''}`;
      const subscribe = () => mqtt.subscribe(filter, () => undefined);
      if (n % 2 === 0) subscribe();
      else this.world.time.after(this.random.between(0, LONG_MS), () => mqtt.thread.run('socket', subscribe));
    }
    return mqtt;
  }

  // -- rings -------------------------------------------------------------------------------------------------

  /** Delivers a frame to an mqtt thread. Other threads learn of a replaced thread only when they are notified. */
  toMqtt(from: SimMatch, to: SimMqtt | undefined, frame: Buffer): void {
    this.world.time.after(RING_MS, () => to?.thread.run('ring', () => to.take(from, frame)));
  }

  toMatch(to: SimMatch, from: SimMqtt, frame: Buffer): void {
    this.world.time.after(RING_MS, () => to.thread.run('ring', () => to.take(from, frame)));
  }

  /** Delivers a frame of the store. Frames share a source with the notice of its death, which they never overtake. */
  fromStore(to: SimMatch, from: SimStore, frame: Buffer): void {
    this.world.time.after(RING_MS, () =>
      to.thread.run('store ring', () => {
        to.store = from;
        to.onFrame(STORE_PEER, frame);
      }),
    );
  }

  toStore(from: SimMatch, frame: Buffer): void {
    const to = from.store;
    this.world.time.after(RING_MS, () => to?.thread.run('ring', () => to.onFrame(from, frame)));
  }

  // -- Main thread -------------------------------------------------------------------------------------------

  get hosts(): readonly SimNode[] {
    return this.known;
  }

  numberOf(node: SimNode): number | undefined {
    return this.known.includes(node) ? this.numbers.get(node) : undefined;
  }

  hostOf(number: number): SimNode | undefined {
    return this.known.find(node => this.numbers.get(node) === number);
  }

  /** Tells the main thread that a host has joined. */
  learn(node: SimNode): void {
    this.main.run('link', () => {
      if (node === this || node.isDead || this.known.includes(node)) return;
      this.known.push(node);
      this.numbers.set(node, this.numbers.size + 1);
      this.tellHosts();
    });
  }

  /** Tells the main thread that a host is gone. */
  forget(node: SimNode): void {
    this.main.run('link', () => {
      const at = this.known.indexOf(node);
      if (at < 0) return;
      this.known.splice(at, 1);
      this.tellHosts();
    });
  }

  private get list(): HostList {
    const hosts = this.known.map(node => ({
      number: this.numbers.get(node)!,
      id: node.id,
      name: node.label,
      address: '',
      matchPort: 1,
      mqttPorts: [1],
      storePort: 0,
      modules: MODULE.MQTT,
      frameVersion: FRAME_VERSION,
    }));
    return { kind: 'hosts', self: { id: this.id, name: this.label }, newest: this.numbers.size, hosts };
  }

  tellHosts(): void {
    const { match, list } = this;
    this.world.time.after(RING_MS, () =>
      match.thread.run('port', () => {
        match.service.hosts(list);
        this.world.listed(this, match);
      }),
    );
  }

  /** True once the listeners are open. They open when the node first knows the subscriptions of all other nodes. */
  get isServing(): boolean {
    if (this.match.service.interest!.isOpen) this.hasOpened = true;
    return this.hasOpened;
  }

  // -- Faults ------------------------------------------------------------------------------------------------

  pause(forMs: number): void {
    for (const thread of this.threads) thread.pause(forMs);
    this.disturb(forMs);
  }

  pauseThread(thread: SimThread, forMs: number): void {
    thread.pause(forMs);
    if (thread !== this.main) this.disturb(forMs);
  }

  private disturb(forMs: number): void {
    this.disturbedMs = Math.max(this.disturbedMs, this.world.time.nowMs + forMs);
  }

  kill(): void {
    this.isDead = true;
    for (const thread of this.threads) thread.isDead = true;
  }

  crashMatch(): void {
    this.match.thread.isDead = true;
    this.whenMainRuns(() => {
      this.match = this.startMatch();
      this.beganMs = this.world.time.nowMs;
      this.disturb(0);
      const { store, match } = this;
      for (const mqtt of this.mqtt) {
        match.attach(mqtt);
        mqtt.thread.run('port', () => mqtt.matchLost(match));
      }
      store?.thread.run('port', () => store.matchReplaced(match));
      this.tellHosts();
      this.world.matchReplaced(this);
    });
  }

  crashMqtt(shard: number): void {
    const former = this.mqtt[shard]!;
    if (former.thread.isDead) return;
    former.thread.isDead = true;
    this.whenMainRuns(() => {
      const { match } = this;
      const mqtt = this.startMqtt(former.peer);
      this.mqtt[shard] = mqtt;
      match.thread.run('port', () => {
        match.peerLost(former.peer);
        match.attach(mqtt);
      });
      this.disturb(0);
    });
  }

  crashStore(): void {
    const { thread } = this.store!;
    if (thread.isDead) return;
    thread.isDead = true;
    this.whenMainRuns(() => {
      const { match } = this;
      match.thread.run('store ring', () => match.peerLost(STORE_PEER));
      this.startStore();
    });
  }

  private whenMainRuns(work: () => void): void {
    this.disturb(RESTART_MS);
    this.world.time.after(RESTART_MS, () => this.main.run('port', () => !this.isDead && work()));
  }
}

export const peerOf = (number: number) => HOST_PEER + number;
