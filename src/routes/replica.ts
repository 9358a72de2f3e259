import { ByteReader, ByteWriter } from '../base/bytes.js';
import { OP, STATUS } from '../contract/contract.js';
import { PLACE, readChanges } from '../contract/interest.js';
import { beginRelay, INDEX_CHANGE } from '../contract/match-replica.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';
import { ChangedFilters } from './filter-trie.js';
import { type IndexOptions, RouteIndex } from './route-index.js';

export interface ReplicaOptions extends IndexOptions {
  /** The mesh peer of the primary match thread. */
  readonly primary: number;
  /** The mesh peers of the mqtt threads that this replica serves. */
  readonly served: readonly number[];
  readonly send: FrameSender;
  readonly monotonicMs: () => number;
}

/** A longer gap between two ticks means that this thread has stalled. */
const STALL_MS = 500;

/** An mqtt thread that a replica serves. */
class ServedShard {
  /** The number of the thread's deaths that the primary has not confirmed yet. */
  unconfirmedLosses = 0;
  /** The time at which each unanswered ROUTES_CONFIRM was passed on, by call id. */
  readonly renewals = new Map<number, number>();
}

/**
 * A match thread other than the first. It holds a copy of the primary's index, and stands between the primary and some
 * of the mqtt threads: it answers their ROUTES_MATCH from the copy, and relays all other frames in both directions.
 *
 * The primary sends each change of the index before the invalidation that it causes, through the same ring. An mqtt
 * thread therefore gets answers and invalidations in the order in which it would get them from the primary, and the
 * SUBACK barrier (service.ts) needs to know nothing of replicas. Three cases need a rule:
 *
 * - The primary sends no invalidations before it is open, so queries are relayed until then.
 * - The primary stops waiting for the invalidations of a dead mqtt thread, and the changes behind them may not have been
 *   applied here yet. The successor's queries are relayed until the primary has confirmed the death.
 * - A renewal of a cache lease (mqtt/routing/cache-lease.ts) that has waited here during a stall may be as old as the
 *   stall, so the primary is asked again.
 *
 * A replica never catches up. If any match thread dies, all are restarted, and the index is reported again.
 */
export class RoutesReplica {
  private readonly options: ReplicaOptions;
  private readonly index: RouteIndex;
  private readonly shards: ReadonlyMap<number, ServedShard>;
  private isOpen = false;
  private checkedMs: number;
  private resumedMs = Number.NEGATIVE_INFINITY;
  private readonly reader = new ByteReader();
  private readonly frame = new ByteWriter(1024);

  constructor(options: ReplicaOptions) {
    this.options = options;
    this.index = new RouteIndex(options, null);
    this.shards = new Map(options.served.map(peer => [peer, new ServedShard()]));
    this.checkedMs = options.monotonicMs();
  }

  /** Handles a frame from the primary or from an mqtt thread. */
  handleFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const body = this.reader.over(bytes, start, end);
    const op = body.u8();
    const callId = body.u32();
    if (op === OP.ROUTES_REPLICATE) return this.apply(body);
    if (op === OP.ROUTES_RELAY) return this.relayToShard(body.u16(), body);
    const shard = this.shards.get(peer)!;
    if (op === OP.ROUTES_MATCH && this.isOpen && shard.unconfirmedLosses === 0) {
      this.index.match(body, this.frame.reset().u8(OP.REPLY).u32(callId).u8(STATUS.OK));
      return this.sendFrame(peer);
    }
    if (op === OP.ROUTES_CONFIRM) return this.requestRenewal(peer, callId);
    beginRelay(this.frame, peer).raw(bytes, start, end);
    this.sendFrame(this.options.primary);
  }

  private relayToShard(peer: number, inner: ByteReader): void {
    const { renewals, unconfirmedLosses } = this.shards.get(peer)!;
    if (unconfirmedLosses > 0) return; // The frame was meant for the thread that died.
    const { bytes, position: start, end } = inner;
    if (inner.u8() === OP.REPLY) {
      const callId = inner.u32();
      const requestedMs = renewals.get(callId);
      if (requestedMs !== undefined) {
        renewals.delete(callId);
        this.tick();
        if (requestedMs < this.resumedMs) return this.requestRenewal(peer, callId);
      }
    }
    this.options.send(peer, bytes, start, end);
  }

  private requestRenewal(peer: number, callId: number): void {
    this.tick();
    this.shards.get(peer)!.renewals.set(callId, this.checkedMs);
    beginRelay(this.frame, peer).u8(OP.ROUTES_CONFIRM).u32(callId);
    this.sendFrame(this.options.primary);
  }

  private sendFrame(peer: number): void {
    this.options.send(peer, this.frame.bytes, 0, this.frame.length);
  }

  private apply(body: ByteReader): void {
    const { routes, stored, hosts } = this.index;
    const change = body.u8();
    switch (change) {
      case INDEX_CHANGE.ADD:
      case INDEX_CHANGE.REMOVE:
        routes.change(change === INDEX_CHANGE.ADD, body, this.frame.reset());
        return;
      case INDEX_CHANGE.STORED:
        stored.takeReport(body.u16(), body);
        return;
      case INDEX_CHANGE.RANGE:
        stored.takeRange(body.u32(), body);
        return;
      case INDEX_CHANGE.RANGES_ENDED:
        stored.endRanges(body.u32());
        return;
      case INDEX_CHANGE.PEER_LOST:
        return this.applyLoss(body.u16());
      case INDEX_CHANGE.HOST_FILTERS:
        return this.applyHostFilters(body);
      case INDEX_CHANGE.HOST_GONE:
        hosts.remove(body.u32());
        return;
      case INDEX_CHANGE.OPEN:
        this.isOpen = true;
    }
  }

  private applyLoss(peer: number): void {
    const number = this.options.shardPeers.indexOf(peer);
    if (number < 0) this.index.stored.lost(peer);
    else this.index.routes.purge(number);
    const shard = this.shards.get(peer);
    if (shard !== undefined) shard.unconfirmedLosses--;
  }

  private applyHostFilters(body: ByteReader): void {
    const filters = this.index.hosts.of({ number: body.u32(), name: body.text() });
    const place = body.u8();
    if ((place & PLACE.FIRST) !== 0) filters.begin();
    readChanges(body, (tenant, want) => filters.put(tenant, want));
    if ((place & PLACE.LAST) !== 0) filters.complete();
  }

  /** Ends a turn. Returns true if another is needed even if no frame arrives. */
  endTurn(): boolean {
    const { index } = this;
    // The primary's own sweep invalidates the caches.
    if (index.hasGarbage) index.sweep(new ChangedFilters());
    return index.hasGarbage;
  }

  /** Reports the death of a served mqtt thread to the primary, behind the frames that were relayed from it. */
  peerLost(peer: number): void {
    const shard = this.shards.get(peer);
    if (shard === undefined) return;
    shard.unconfirmedLosses++;
    shard.renewals.clear();
    this.frame.reset().u8(OP.ROUTES_SHARD_LOST).u32(0).u16(peer);
    this.sendFrame(this.options.primary);
  }

  /** Reads the clock to notice stalls. In a cluster it must be called four times a second. */
  tick(): void {
    const nowMs = this.options.monotonicMs();
    if (nowMs - this.checkedMs > STALL_MS) this.resumedMs = nowMs;
    this.checkedMs = nowMs;
  }
}
