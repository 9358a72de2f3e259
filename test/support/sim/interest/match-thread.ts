import type { InterestWire } from '../../../../src/broker/routes/host-stream.js';
import { INTEREST_TICK_MS } from '../../../../src/broker/routes/interest.js';
import { Origin } from '../../../../src/broker/routes/origin.js';
import { RoutesService } from '../../../../src/broker/routes/service.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import type { SimMqtt } from './mqtt-thread.js';
import type { SimNode } from './node.js';
import type { SimStore } from './store-thread.js';
import type { SimThread } from './thread.js';

const COUNTERS = new CounterBlock();
const NO_LOG = { debug() {}, info() {}, warn() {}, error() {} };
export const STORE_PEER = 99;

/** One incarnation of the match thread, which runs the product's route service in turns. */
export class SimMatch {
  readonly thread: SimThread;
  readonly service: RoutesService;
  /** The store thread whose frames this thread reads. */
  store: SimStore | undefined;
  private readonly node: SimNode;
  private readonly attached = new Map<number, SimMqtt>();
  /** Frames from mqtt threads that this thread does not know yet. */
  private early: { readonly from: SimMqtt; readonly frame: Buffer }[] = [];
  private isTurnDue = false;
  private seconds = 0;

  constructor(node: SimNode, thread: SimThread, wire: InterestWire) {
    this.node = node;
    this.thread = thread;
    const env = {
      clock: { wallMs: () => 0, monotonicMs: thread.nowMs },
      random: node.random,
      log: NO_LOG,
    };
    const origin = new Origin(node.id);
    this.service = new RoutesService({
      keys: node.keys,
      groupMembersMax: 1000,
      shardPeers: node.shardPeers,
      storePeers: node.world.ranges === undefined ? [] : [STORE_PEER],
      send: this.send,
      callIdSeed: node.random.u32(),
      cluster: { env, counters: COUNTERS, origin, wire },
    });
    thread.every(INTEREST_TICK_MS, () => {
      this.service.interest!.tick();
      if (++this.seconds % 4 === 0) this.service.tick();
      this.schedule();
    });
  }

  private readonly send = (peer: number, bytes: Uint8Array, start: number, end: number): boolean => {
    const frame = Buffer.from(bytes.subarray(start, end));
    if (peer === STORE_PEER) this.node.toStore(this, frame);
    else this.node.toMqtt(this, this.attached.get(peer), frame);
    return true;
  };

  /** Attaches a new mqtt thread under its peer number. */
  attach(mqtt: SimMqtt): void {
    this.attached.set(mqtt.peer, mqtt);
    for (const { from, frame } of this.early.splice(0)) this.take(from, frame);
  }

  take(from: SimMqtt, frame: Buffer): void {
    if (this.attached.get(from.peer) === from) this.onFrame(from.peer, frame);
    else if (!from.thread.isDead) this.early.push({ from, frame });
  }

  onFrame(peer: number, frame: Buffer): void {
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
