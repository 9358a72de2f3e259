import { INTEREST_TICK_MS } from '../../../../src/broker/routes/interest.js';
import { Origin } from '../../../../src/broker/routes/origin.js';
import { RoutesService } from '../../../../src/broker/routes/service.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import type { Env } from '../../../../src/common/base/env.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { FRAME_VERSION, HOST_PEER, MODULE } from '../../../../src/common/contract/hosts.js';
import { readMatched, STORE_HOST, writeMatched } from '../../../../src/common/contract/routes.js';
import type { HashKeys } from '../../../../src/common/topic/hash.js';
import { PEER } from './front.js';
import type { StoreNode } from './node.js';
import type { SessionWorld } from './world.js';

const LINK_MS = 0.5;
/** The other nodes take this long to notice a death. */
const EVICTED_MS = 3000;
const COUNTERS = new CounterBlock();
/** The size of a reply's op, call id and status. */
const REPLY_HEAD_BYTES = 6;

const started = new WeakMap<SessionWorld, MatchThread[]>();

/**
 * The product's match thread of one node, which pauses and dies with it. Its links are never cut, because a subscription
 * made during a cut is promised nothing (the suite `interest` plays cuts). Live messages stay on their node.
 */
export class MatchThread {
  readonly #at: StoreNode;
  readonly #id: number;
  readonly #env: Env;
  readonly #service: RoutesService;
  readonly #hosts = new Set<MatchThread>();
  /** The call ids of the unanswered ROUTES_MATCH. */
  readonly #matching = new Set<number>();
  #nextTickMs: number;
  #ticks = 0;
  #isDue = false;
  #isDead = false;
  #wasReady = false;

  constructor(at: StoreNode, env: Env, keys: HashKeys, send: (peer: number, frame: Buffer) => void) {
    const all = started.get(at.world) ?? [];
    started.set(at.world, all);
    this.#at = at;
    this.#env = env;
    this.#id = all.push(this);
    this.#nextTickMs = env.clock.monotonicMs();
    const wire = {
      send: (peer: number, bytes: Uint8Array, start: number, end: number) => {
        const [to, frame] = [all[peer - HOST_PEER - 1]!, Buffer.from(bytes.subarray(start, end))];
        to.#post(() => to.#service.interest!.onFrame(HOST_PEER + this.#id, frame, 0, frame.length));
        return true;
      },
      congested: () => false,
    };
    this.#service = new RoutesService({
      keys,
      groupMembersMax: 1000,
      shardPeers: [PEER.MQTT],
      storePeers: [PEER.STORE],
      callIdSeed: 0,
      send: (peer, bytes, start, end) => {
        send(peer, this.#withoutLiveHosts(Buffer.from(bytes.subarray(start, end))));
        return true;
      },
      cluster: { env, counters: COUNTERS, origin: new Origin(this.#id), wire },
    });
    for (const other of all) {
      if (other === this || other.#isDead) continue;
      this.#hosts.add(other);
      other.#post(() => other.#list(other.#hosts.add(this)));
    }
    this.#list(this.#hosts);
  }

  #list(all: ReadonlySet<MatchThread>): void {
    const hosts = [...all].map(other => ({
      number: other.#id,
      id: other.#id,
      name: other.#at.node.label,
      address: other.#at.node.address,
      mqttPorts: [],
      matchPort: 0,
      storePort: 0,
      groups: [],
      modules: MODULE.MQTT,
      frameVersion: FRAME_VERSION,
    }));
    this.#service.hosts({ kind: 'hosts', self: { id: this.#id, name: '' }, newest: 0, hosts });
  }

  #post(work: () => void, afterMs = LINK_MS): void {
    const { world, node } = this.#at;
    const run = () => {
      this.#isDue = true;
      work();
    };
    world.time.after(
      afterMs,
      () => this.#isDead || node.arrive({ kind: 'match', run }, 0, node.address, 'stream'),
    );
  }

  died(): void {
    this.#isDead = true;
    for (const other of started.get(this.#at.world)!)
      other.#post(() => other.#hosts.delete(this) && other.#list(other.#hosts), EVICTED_MS);
  }

  #withoutLiveHosts(frame: Buffer): Buffer {
    if (frame[0] !== OP.REPLY || !this.#matching.delete(frame.readUInt32LE(1))) return frame;
    const reader = new ByteReader(frame, REPLY_HEAD_BYTES);
    const reply = new ByteWriter(frame.length).raw(frame, 0, REPLY_HEAD_BYTES);
    const matched = readMatched(reader);
    writeMatched(reply, { ...matched, hosts: matched.hosts.filter(({ host }) => host === STORE_HOST) });
    return reply.copy();
  }

  /** Receives a frame from the mqtt thread or the store. */
  frame(from: number, frame: Buffer): void {
    if (frame[0] === OP.ROUTES_MATCH) this.#matching.add(frame.readUInt32LE(1));
    this.#isDue = true;
    this.#service.handleFrame(from, frame, 0, frame.length);
  }

  tick(): void {
    const nowMs = this.#env.clock.monotonicMs();
    if (nowMs < this.#nextTickMs) return;
    this.#nextTickMs = Math.max(this.#nextTickMs, nowMs - INTEREST_TICK_MS) + INTEREST_TICK_MS;
    this.#isDue = true;
    this.#service.interest!.tick();
    if (++this.#ticks % 4 === 0) this.#service.tick();
  }

  /** True once a real node would open its listeners. */
  get isReady(): boolean {
    return (this.#wasReady ||= this.#service.isReady);
  }

  get isDue(): boolean {
    return this.#isDue || this.#service.isPending;
  }

  turn(): void {
    if (!this.isDue) return;
    this.#isDue = false;
    this.#service.endTurn();
  }
}
