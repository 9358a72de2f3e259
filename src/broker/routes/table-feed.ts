import { assert } from '../../common/base/assert.js';
import { ByteWriter } from '../../common/base/bytes.js';
import { Fifo } from '../../common/base/fifo.js';
import { OP, STATUS } from '../../common/contract/contract.js';
import { TableChangeWriter } from '../../common/contract/route-table.js';
import type { FrameSender } from '../../storage/kv/coprocessor/frame-batch.js';
import type { ClassTable } from './classes.js';

/** A reply to ROUTES_LOAD ends after the step that exceeds this size. An mqtt thread applies it in about a millisecond. */
const LOAD_BYTES = 128 * 1024; // @tiny 32 256
/** A buffer that has grown beyond this size is not kept. */
const KEPT_BYTES_MAX = 1024 * 1024; // @tiny 0 4096
const ID_MAX = 0x7fff_ffff;

/** An mqtt thread that has a copy of the table, or is loading one. */
interface Follower {
  /** The remaining steps of the copy. */
  readonly steps: Iterator<void>;
  /** True if the thread was sent changes that no round has asked it to confirm. */
  hasUnconfirmed: boolean;
}

interface Round {
  readonly id: number;
  /** The threads that have not confirmed yet. */
  readonly waiting: Set<number>;
  readonly done: () => void;
}

/**
 * Keeps the mqtt threads' copies of the table of classes current, and tracks when all have applied a change.
 *
 * A thread loads the table when it first routes a message, with one request for each part, and is sent all changes from
 * its first request on. Until then it knows no receivers, so no round waits for it.
 */
export class TableFeed {
  private readonly table: ClassTable;
  private readonly send: FrameSender;
  private readonly followers = new Map<number, Follower>();
  /** The open rounds in the order of their start. */
  private readonly rounds = new Fifo<Round>();
  private readonly roundsById = new Map<number, Round>();
  private lastId: number;
  private readonly frame = new TableChangeWriter(new ByteWriter());

  constructor(table: ClassTable, send: FrameSender, callIdSeed: number) {
    this.table = table;
    this.send = send;
    this.lastId = callIdSeed & ID_MAX;
  }

  /** Answers a ROUTES_LOAD with the next part of the table. */
  load(peer: number, callId: number): void {
    this.flush();
    let follower = this.followers.get(peer);
    if (follower === undefined) {
      follower = { steps: this.table.filters.copyTo(this.frame), hasUnconfirmed: false };
      this.followers.set(peer, follower);
    }
    const reply = this.frame.writer.reset().u8(OP.REPLY).u32(callId).u8(STATUS.OK);
    const headBytes = reply.length;
    while (reply.length < LOAD_BYTES && follower.steps.next().done !== true);
    assert(reply.length > headBytes, 'a thread loads the table once');
    this.send(peer, reply.bytes, 0, reply.length);
  }

  /** Sends the pending changes. Every reply that depends on the table must follow them. */
  flush(): void {
    if (this.table.changes.writer.length === 0) return;
    for (const [peer, follower] of this.followers) this.sendChanges(peer, follower, 0);
    this.clear();
  }

  /** Makes all threads forget the receivers of all signatures, without waiting for them. */
  forgetResponses(): void {
    this.table.changes.forgetReceivers();
    this.flush();
  }

  /**
   * Sends the pending changes. Calls `done`, possibly at once, when all threads have applied them and all earlier ones.
   * The thread `alone` is not asked, because the frame that `done` sends it follows the changes.
   */
  confirm(done: () => void, alone = -1): void {
    const hasChanges = this.table.changes.writer.length > 0;
    const id = (this.lastId = (this.lastId % ID_MAX) + 1);
    const round: Round = { id, waiting: new Set(), done };
    for (const [peer, follower] of this.followers) {
      const isRequested = peer !== alone && (hasChanges || follower.hasUnconfirmed);
      if (!isRequested && !hasChanges) continue;
      if (this.sendChanges(peer, follower, isRequested ? id : 0) && isRequested) round.waiting.add(peer);
    }
    this.clear();
    if (round.waiting.size > 0) this.roundsById.set(id, round);
    this.rounds.push(round);
    this.release();
  }

  /** Handles a thread's reply. A reply to an earlier incarnation of this thread matches no round. */
  responded(peer: number, id: number): void {
    this.roundsById.get(id)?.waiting.delete(peer);
    this.release();
  }

  /** Stops waiting for a thread that died, since its table died with it. */
  peerLost(peer: number): void {
    this.followers.delete(peer);
    for (const { waiting } of this.roundsById.values()) waiting.delete(peer);
    this.release();
  }

  private sendChanges(peer: number, follower: Follower, id: number): boolean {
    const { bytes, length } = this.table.changes.writer;
    const frame = this.frame.writer.reset().u8(OP.ROUTES_CHANGED).u32(id).raw(bytes, 0, length);
    follower.hasUnconfirmed = id === 0;
    return this.send(peer, frame.bytes, 0, frame.length);
  }

  private clear(): void {
    const { changes } = this.table;
    if (changes.writer.reset().bytes.length <= KEPT_BYTES_MAX) return;
    changes.writer = new ByteWriter();
    this.frame.writer = new ByteWriter();
  }

  private release(): void {
    while (this.rounds.at(0)?.waiting.size === 0) {
      const { id, done } = this.rounds.shift()!;
      this.roundsById.delete(id);
      done();
    }
  }
}
