import { keysOf } from '../../../../src/broker/routes/range-sets.js';
import { ByteReader, ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { isSameSet, type RangeSetId } from '../../../../src/common/contract/range-sets.js';
import { writeKeySpace } from '../../../../src/common/contract/routes.js';
import { hashKeys } from '../../../../src/common/topic/hash.js';
import { RangeAnnouncer } from '../../../../src/storage/inbox/announce/range-announcer.js';
import { Subscribers } from '../../../../src/storage/inbox/state/subscribers.js';
import { contains, overlap } from '../../../../src/storage/kv/kv.js';
import type { SimMatch } from './match-thread.js';
import type { SimNode } from './node.js';
import { KEY_SPACE_ID, type SimRanges, type StoredSubscription, TENANT } from './ranges.js';
import type { SimThread } from './thread.js';

const TURN_MS = 0.05;
/** A linearizable read takes at most this long. */
const READ_MS_MAX = 10;
const NAMES_KEY_SPACE = writeKeySpace(new ByteWriter(16).u8(OP.ROUTES_STORED).u32(0), KEY_SPACE_ID).copy();

/**
 * One incarnation of a store thread, with the product's index of subscriptions and its announcer. It applies commands
 * only while it leads, so it begins each term with a stale state.
 */
export class SimStore {
  readonly node: SimNode;
  readonly thread: SimThread;
  /** The ranges that the store believes to lead. */
  private led: RangeSetId[] = [];
  private readonly ranges: SimRanges;
  private readonly subscribers = new Subscribers(hashKeys(7));
  private readonly applied = new Set<StoredSubscription>();
  private readonly announcer: RangeAnnouncer;
  private match: SimMatch;
  private isTurnDue = false;
  /** The store lists no filters before this time, as if its ranges were large. */
  private busyUntilMs = 0;

  constructor(node: SimNode, thread: SimThread, ranges: SimRanges) {
    const { time } = node.world;
    const tenants = new Map([[TENANT, { span: keysOf(TENANT), subscribers: this.subscribers }]]);
    this.node = node;
    this.thread = thread;
    this.ranges = ranges;
    this.match = node.match;
    this.announcer = new RangeAnnouncer({
      send: frame => node.fromStore(this.match, this, frame.copy()),
      congested: () => time.nowMs < this.busyUntilMs,
      tenants: () => tenants,
      listMembers: () => '',
      confirm: (id, done) => this.read(id, done),
    });
    node.fromStore(this.match, this, NAMES_KEY_SPACE);
    thread.every(1000, () => this.announcer.tick());
  }

  private schedule(afterMs = TURN_MS): void {
    const turn = () => {
      this.isTurnDue = false;
      this.announcer.flush();
      if (this.announcer.isPending) this.schedule();
    };
    if (this.isTurnDue && afterMs === TURN_MS) return;
    this.isTurnDue ||= afterMs === TURN_MS;
    this.node.world.time.after(afterMs, () => this.thread.run('ring', turn));
  }

  onFrame(from: SimMatch, frame: Buffer): void {
    if (from === this.match) this.announcer.handle(new ByteReader(frame, 5));
  }

  matchReplaced(match: SimMatch): void {
    this.match = match;
    this.node.fromStore(match, this, NAMES_KEY_SPACE);
    this.announcer.forget();
    this.announcer.lead(this.led);
    this.schedule();
  }

  // -- Raft ----------------------------------------------------------------------------------------------------

  elected(id: RangeSetId): void {
    const { time } = this.node.world;
    this.led = [...this.led.filter(({ boundary }) => !overlap(boundary, id.boundary)), id];
    const busyMs = this.ranges.random.chance(0.5) ? 0 : this.ranges.random.between(1, 500);
    this.busyUntilMs = Math.max(this.busyUntilMs, time.nowMs + busyMs);
    this.announcer.lead(this.led);
    this.schedule(this.busyUntilMs - time.nowMs + 1);
    this.schedule();
    this.read(id, () => undefined);
  }

  /** Lets the store notice that it has been deposed. */
  resign(id: RangeSetId): void {
    this.led = this.led.filter(one => !isSameSet(one, id));
    this.announcer.lead(this.led);
  }

  /** Reads linearizably: the leader applies everything that is committed, and any other store is refused. */
  private read(id: RangeSetId, done: (isLeader: boolean) => void): void {
    this.node.world.time.after(this.ranges.random.between(0, READ_MS_MAX), () =>
      this.thread.run('link', () => done(this.catchUp(id))),
    );
  }

  catchUp(id: RangeSetId): boolean {
    if (!this.ranges.isLedBy(id, this)) return false;
    const { committed } = this.ranges;
    const removed = [...this.applied].filter(one => !committed.has(one));
    for (const one of [...removed, ...[...committed].filter(added => !this.applied.has(added))]) {
      if (!contains(id.boundary, one.key)) continue;
      const subscription = { filter: one.filter, options: 1, subscriptionId: 0 };
      const isRemoved = this.applied.delete(one);
      if (isRemoved) this.subscribers.remove(one.clientId, subscription);
      else {
        this.applied.add(one);
        this.subscribers.add(one.clientId, subscription);
      }
      this.announcer.changed({ tenant: TENANT, clientId: one.clientId }, one.filter, isRemoved ? -1 : 1);
    }
    this.schedule();
    return true;
  }

  /** Serves a gateway's READ before a SUBACK. */
  serve(id: RangeSetId, filter: string, done: () => void): void {
    this.read(id, isLeader => isLeader && this.announcer.whenSeen(id, TENANT, [filter], done));
  }
}
