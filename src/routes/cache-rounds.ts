import { ByteWriter } from '../base/bytes.js';
import { OP } from '../contract/contract.js';
import { writeInvalidation } from '../contract/routes.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';

/** Changed filters by tenant. */
export type ChangedFilters = ReadonlyMap<string, readonly string[]>;

/**
 * Tells the mqtt threads of this node which filters have changed, so that they drop the topics that these match, and knows
 * when all have done so. A thread answers in the order in which it was told.
 */
export class CacheRounds {
  private readonly peers: readonly number[];
  private readonly send: FrameSender;
  private readonly rounds = new Map<number, Round>();
  private lastId: number;
  private readonly frame = new ByteWriter(1024);

  constructor(peers: readonly number[], send: FrameSender, callIdSeed: number) {
    this.peers = peers;
    this.send = send;
    this.lastId = callIdSeed & 0x7fff_ffff;
  }

  /**
   * `done` is called when all threads have dropped those topics, at once if there is nobody to wait for; null if nobody
   * wants to know. `alone` is not waited for, since what it is sent next comes behind this; -1 for nobody.
   */
  tell(changed: ChangedFilters, alone: number, done: (() => void) | null): void {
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
    if (waiting.size === 0) done();
    else this.rounds.set(id, { waiting, done });
  }

  /** Has them drop all topics of all tenants. Nobody waits for that. */
  tellAll(): void {
    this.frame.reset().u8(OP.ROUTES_INVALIDATE).u32(0);
    writeInvalidation(this.frame, '', ALL);
    for (const peer of this.peers) this.send(peer, this.frame.bytes, 0, this.frame.length);
  }

  /** A thread's answer; false if it is none to this. */
  answered(peer: number, id: number): boolean {
    const round = this.rounds.get(id);
    if (round === undefined) return false;
    const left = (round.waiting.get(peer) ?? 1) - 1;
    if (left > 0) round.waiting.set(peer, left);
    else this.settle(id, round, peer);
    return true;
  }

  /** A thread died, and its cache with it. */
  peerLost(peer: number): void {
    for (const [id, round] of [...this.rounds]) this.settle(id, round, peer);
  }

  private settle(id: number, round: Round, peer: number): void {
    round.waiting.delete(peer);
    if (round.waiting.size > 0) return;
    this.rounds.delete(id);
    round.done();
  }
}

/** Of no tenant: it is about every one. */
const ALL: readonly string[] = [];

interface Round {
  /** Answers that are still to come, by thread. */
  readonly waiting: Map<number, number>;
  readonly done: () => void;
}
