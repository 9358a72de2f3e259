import { ByteWriter } from '../../../src/base/bytes.js';
import { CounterBlock } from '../../../src/base/metrics.js';
import { OP } from '../../../src/contract/contract.js';
import { ChangesWriter } from '../../../src/contract/interest.js';
import { RELAY_HEADER_BYTES } from '../../../src/contract/match-replica.js';
import { STORED_PART } from '../../../src/contract/routes.js';
import type { InterestWire } from '../../../src/routes/host-stream.js';
import { INTEREST_TICK_MS } from '../../../src/routes/interest.js';
import { Origin } from '../../../src/routes/origin.js';
import { RoutesReplica } from '../../../src/routes/replica.js';
import { RoutesService } from '../../../src/routes/service.js';
import { hashKeys } from '../../../src/topic/hash.js';
import type { SimMqtt } from './mqtt-thread.js';
import type { SimNode } from './node.js';
import type { SimStore } from './store-thread.js';
import type { SimThread } from './thread.js';

const KEYS = hashKeys(7);
const COUNTERS = new CounterBlock();
const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };
export const STORE_PEER = 99;
/** The report of a node without a store thread, on which only live subscriptions count. */
const NOTHING_STORED = (() => {
  const writer = new ByteWriter(64)
    .u8(OP.ROUTES_STORED)
    .u32(0)
    .u8(STORED_PART.FIRST | STORED_PART.COMPLETE);
  const changes = new ChangesWriter(writer);
  changes.begin();
  changes.end();
  return writer.copy();
})();

const [PRIMARY_PEER, REPLICA_PEER] = [97, 98];
/** The replica, where there is one, serves this mqtt thread. */
const SERVED_PEER = 2;

const indexOf = ({ shardPeers }: SimNode) => ({
  keys: KEYS,
  groupMembersMax: 1000,
  shardPeers,
  storePeers: [STORE_PEER],
});

/** One incarnation of a match thread, as its mqtt threads see it. */
export abstract class MatchEndpoint {
  readonly thread: SimThread;
  protected readonly node: SimNode;
  private readonly attached = new Map<number, SimMqtt>();
  /** Frames from mqtt threads that this thread does not know yet. */
  private early: { readonly from: SimMqtt; readonly frame: Buffer }[] = [];

  constructor(node: SimNode, thread: SimThread) {
    this.node = node;
    this.thread = thread;
  }

  abstract onFrame(peer: number, frame: Buffer): void;
  abstract peerLost(peer: number): void;

  /** Attaches a new mqtt thread under its peer number. */
  attach(mqtt: SimMqtt): void {
    this.attached.set(mqtt.peer, mqtt);
    for (const { from, frame } of this.early.splice(0)) this.take(from, frame);
  }

  take(from: SimMqtt, frame: Buffer): void {
    if (this.attached.get(from.peer) === from) this.onFrame(from.peer, frame);
    else if (!from.thread.isDead) this.early.push({ from, frame });
  }

  protected toMqtt(peer: number, frame: Buffer): void {
    this.node.toMqtt(this, this.attached.get(peer), frame);
  }
}

/** The product's replica. */
class SimReplica extends MatchEndpoint {
  private readonly replica: RoutesReplica;

  constructor(node: SimNode, thread: SimThread, primary: SimMatch) {
    super(node, thread);
    this.replica = new RoutesReplica({
      ...indexOf(node),
      primary: PRIMARY_PEER,
      served: [SERVED_PEER],
      monotonicMs: thread.nowMs,
      send: (peer, bytes, start, end) => {
        const frame = Buffer.from(bytes.subarray(start, end));
        if (peer === PRIMARY_PEER) node.betweenMatchThreads(primary, REPLICA_PEER, frame);
        else this.toMqtt(peer, frame);
        return true;
      },
    });
    thread.every(INTEREST_TICK_MS, () => this.replica.tick());
  }

  onFrame(peer: number, frame: Buffer): void {
    this.replica.handleFrame(peer, frame, 0, frame.length);
    this.replica.endTurn();
  }

  peerLost(peer: number): void {
    this.replica.peerLost(peer);
  }
}

/** The primary match thread, which runs the product's route service in turns. */
export class SimMatch extends MatchEndpoint {
  readonly service: RoutesService;
  readonly replica: SimReplica | undefined;
  /** The store thread whose frames this thread reads. */
  store: SimStore | undefined;
  private isTurnDue = false;
  private seconds = 0;

  constructor(node: SimNode, thread: SimThread, wire: InterestWire, replicaThread?: SimThread) {
    super(node, thread);
    this.replica = replicaThread && new SimReplica(node, replicaThread, this);
    const env = {
      clock: { wallMs: () => 0, monotonicMs: thread.nowMs },
      random: node.random,
      log: NO_LOG,
    };
    const origin = new Origin(node.id);
    this.service = new RoutesService({
      ...indexOf(node),
      replicaOf: new Map(this.replica ? [[SERVED_PEER, REPLICA_PEER]] : []),
      send: this.send,
      callIdSeed: node.random.u32(),
      cluster: { env, counters: COUNTERS, origin, wire },
    });
    if (node.world.ranges === undefined) this.onFrame(STORE_PEER, NOTHING_STORED);
    thread.every(INTEREST_TICK_MS, () => {
      this.service.interest!.tick();
      if (++this.seconds % 4 === 0) this.service.tick();
      this.schedule();
    });
  }

  private readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
    const frame = Buffer.from(bytes.subarray(start, end));
    if (peer === REPLICA_PEER) this.node.betweenMatchThreads(this.replica!, PRIMARY_PEER, frame);
    else if (peer === STORE_PEER) this.node.toStore(this, frame);
    else this.toMqtt(peer, frame);
    return true;
  };

  get endpoints(): readonly MatchEndpoint[] {
    return this.replica ? [this, this.replica] : [this];
  }

  /** Returns the match thread that serves an mqtt thread. */
  endpointOf(peer: number): MatchEndpoint {
    return (peer === SERVED_PEER && this.replica) || this;
  }

  onFrame(peer: number, frame: Buffer): void {
    if (frame[0] === OP.ROUTES_RELAY) return this.onFrame(SERVED_PEER, frame.subarray(RELAY_HEADER_BYTES));
    this.service.handleFrame(peer, frame, 0, frame.length);
    this.schedule();
  }

  peerLost(peer: number): void {
    this.service.peerLost(peer);
    this.schedule();
  }

  schedule(): void {
    if (this.isTurnDue) return;
    this.isTurnDue = true;
    this.node.world.time.after(0.05, () => this.thread.run('ring', () => this.endTurn()));
  }

  private endTurn(): void {
    this.isTurnDue = false;
    this.service.endTurn();
    if (this.service.isPending) this.schedule();
  }
}
