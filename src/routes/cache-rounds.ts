import { ByteWriter } from '../base/bytes.js';
import { Fifo } from '../base/fifo.js';
import { OP } from '../contract/contract.js';
import { writeInvalidation } from '../contract/routes.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';

/**
 * Sends changed filters to this node's mqtt threads, which drop the matching topics from their caches, and tracks when
 * all have done so. Each thread replies in the order of the requests.
 */
export class CacheRounds {
  private readonly peers: readonly number[];
  private readonly send: FrameSender;
  private readonly rounds = new Map<number, Round>();
  /** The rounds in the order of their start, from the oldest open one on. */
  private readonly started = new Fifo<Round>();
  private lastId: number;
  private readonly frame = new ByteWriter(1024);

  constructor(peers: readonly number[], send: FrameSender, callIdSeed: number) {
    this.peers = peers;
    this.send = send;
    this.lastId = callIdSeed & 0x7fff_ffff;
  }

  /**
   * Starts an invalidation. `done`, unless null, is called when all threads have dropped the topics, or at once if
   * there is nobody to wait for. The peer `alone` is not waited for, because its next frame follows the invalidation.
   * Pass -1 to wait for every peer.
   */
  invalidate(
    changed: ReadonlyMap<string, readonly string[]>,
    alone: number,
    done: (() => void) | null,
  ): void {
    if (changed.size === 0) return done?.();
    const id = done === null ? 0 : (this.lastId = (this.lastId % 0x7fff_ffff) + 1);
    const waiting = new Map<number, number>();
    for (const [tenant, filters] of changed) {
      for (const peer of this.peers) {
        const waits = done !== null && peer !== alone;
        this.frame
          .reset()
          .u8(OP.ROUTES_INVALIDATE)
          .u32(waits ? id : 0);
        writeInvalidation(this.frame, tenant, filters);
        const sent = this.send(peer, this.frame.bytes, 0, this.frame.length);
        if (sent && waits) waiting.set(peer, (waiting.get(peer) ?? 0) + 1);
      }
    }
    if (done === null) return;
    if (waiting.size === 0) return done();
    const round = { waiting, done, followers: [] };
    this.rounds.set(id, round);
    this.started.push(round);
  }

  /** Calls `done` when all rounds that are open now have ended. */
  afterAll(done: () => void): void {
    const last = this.started.at(this.started.length - 1);
    if (last === undefined) done();
    else last.followers.push(done);
  }

  /** Makes all threads drop their whole cache, without waiting for them. */
  invalidateAll(): void {
    this.frame.reset().u8(OP.ROUTES_INVALIDATE).u32(0);
    writeInvalidation(this.frame, '', ALL);
    for (const peer of this.peers) this.send(peer, this.frame.bytes, 0, this.frame.length);
  }

  /** Handles a thread's reply. Returns false if it belongs to no open round. */
  answered(peer: number, id: number): boolean {
    const round = this.rounds.get(id);
    if (round === undefined) return false;
    const left = (round.waiting.get(peer) ?? 1) - 1;
    if (left > 0) round.waiting.set(peer, left);
    else this.settle(id, round, peer);
    return true;
  }

  /** Stops waiting for a thread that died, since its cache died with it. */
  peerLost(peer: number): void {
    for (const [id, round] of [...this.rounds]) this.settle(id, round, peer);
  }

  private settle(id: number, round: Round, peer: number): void {
    round.waiting.delete(peer);
    if (round.waiting.size > 0) return;
    this.rounds.delete(id);
    round.done();
    const { started } = this;
    while (started.at(0)?.waiting.size === 0) for (const done of started.shift()!.followers) done();
  }
}

/** With the empty tenant, an empty list of filters invalidates the topics of all tenants. */
const ALL: readonly string[] = [];

interface Round {
  /** The number of outstanding replies of each thread. */
  readonly waiting: Map<number, number>;
  readonly done: () => void;
  /** The callbacks that wait for this round and all earlier ones. */
  readonly followers: (() => void)[];
}
