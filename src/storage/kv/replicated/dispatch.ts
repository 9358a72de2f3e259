import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { contains, covers } from '../kv.js';
import { decodeMessage } from '../raft/codec.js';
import { NOBODY, type ReplicaId } from '../raft/configuration.js';
import { MESSAGE, type Message } from '../raft/message.js';
import { isCommand, isInOrder } from './commands.js';
import type { CopyRoom } from './copy-room.js';
import { type Descriptor, memberOf } from './descriptor.js';
import type { EntryMemory } from './entry-memory.js';
import { type Frames, ITEM, type ItemKind } from './frames.js';
import { Install } from './install.js';
import { peerStores } from './liveness.js';
import { decodeLogNotice } from './log-retention.js';
import type { Replica } from './replica.js';
import type { ReplicaTable } from './replica-table.js';
import {
  type Chunk,
  decodeChunk,
  decodeChunkResponse,
  encodeChunkResponse,
  PART,
  PROGRESS,
  type SnapshotSender,
} from './snapshot.js';
import { isRecoveredOver } from './transitions.js';

/** Start-up inquiries last for this many ticks: over a second by default, but too short for an election to start. */
const EARLY_TICKS = 12;
const EARLY_TICKS_BETWEEN = 3;
/** A merge target that is up to date with its leader for this many ticks has already passed the merge. */
const AWAITED_TICKS = 100;

/** The part of its descriptor that a replica includes in an inquiry. */
type InquiredRange = Pick<Descriptor, 'keySpaceId' | 'epoch' | 'boundary'>;

function readInquiredRange(reader: VarintReader): InquiredRange {
  return {
    keySpaceId: reader.number(),
    epoch: reader.number(),
    boundary: { start: reader.blob(), end: reader.blob() },
  };
}

export interface MessageDispatchHost {
  readonly memory: EntryMemory;
  /** Schedules the replica for the next turn. */
  touched(replica: Replica): void;
  /** Destroys the replica in the next turn. `target` is the range that absorbed its range, or 0. */
  destroy(replica: Replica, target: number): void;
  /** Returns whether the store has ever been put back to an older copy. */
  wasRestored(): boolean;
  /** Handles the body of a RUNS item. */
  runs(from: number, body: Uint8Array): void;
  /** Calls `propose` now or after a pause (commit-pacer.ts). */
  defer(bytes: number, propose: () => void): void;
  gateway(from: number, kind: number, body: Uint8Array): void;
  rangeBytes(range: number): number;
  roomFor(install: Install, replica: Replica): CopyRoom;
}

/**
 * Routes the items of incoming frames to this store's replicas, and drops malformed items. If the applied entries show
 * that a sender was removed from its range, the reply is GONE, and the sender then destroys itself.
 */
export class MessageDispatch {
  private readonly own: number;
  private readonly table: ReplicaTable;
  private readonly frames: Frames;
  private readonly sender: SnapshotSender;
  private readonly host: MessageDispatchHost;
  private readonly body = new VarintWriter(256);
  private ticks = 0;
  private readonly awaitedSince = new WeakMap<Replica, number>();
  /** The number of dropped items, for the metrics. */
  dropped = 0;

  /** `own` is this store's id. */
  constructor(
    own: number,
    table: ReplicaTable,
    frames: Frames,
    sender: SnapshotSender,
    host: MessageDispatchHost,
  ) {
    this.own = own;
    this.table = table;
    this.frames = frames;
    this.sender = sender;
    this.host = host;
  }

  /** Delivers the items of a frame whose header has already been read. Its bytes need only be valid during the call. */
  receive(from: number, reader: VarintReader): void {
    while (reader.remaining > 0) {
      const kind = reader.byte() as ItemKind;
      const range = reader.number();
      const body = reader.blob();
      if (reader.broken) {
        this.dropped++;
        return;
      }
      this.deliver(from, kind, range, body);
    }
  }

  /** Only the coprocessors that get batches copy what they keep of a command. */
  private readonly keep = (data: Uint8Array): Uint8Array =>
    isInOrder(data) ? this.host.memory.copyOf(data) : duplicate(data);

  private deliver(from: number, kind: ItemKind, range: number, body: Uint8Array): void {
    if (kind === ITEM.RAFT) {
      const message = decodeMessage(body, 0, body.length, this.keep);
      if (message === undefined || !isWellFormed(message)) this.dropped++;
      else if (message.kind !== MESSAGE.PROPOSE) this.message(from, range, message);
      else this.host.defer(body.length, () => this.message(from, range, message));
    } else if (kind === ITEM.GONE) this.gone(range, body);
    else if (kind === ITEM.CHUNK) this.chunk(from, range, duplicate(body));
    else if (kind === ITEM.CHUNK_RESPONSE) {
      const response = decodeChunkResponse(body);
      const replica = this.table.byRange.get(range);
      if (response === undefined || replica === undefined) return;
      this.sender.onResponse(replica, from, response);
      this.host.touched(replica);
    } else if (kind === ITEM.INQUIRY) this.inquiry(from, range, body);
    else if (kind === ITEM.RUNS) this.host.runs(from, body);
    else if (kind === ITEM.GATEWAY) this.host.gateway(from, range, body);
    else if (kind === ITEM.LOG_NOTICE) this.notice(from, range, body);
    else this.dropped++;
  }

  private notice(from: number, range: number, body: Uint8Array): void {
    const notice = decodeLogNotice(body);
    const replica = this.table.byRange.get(range);
    if (notice !== undefined && replica?.leaderStore === from) replica.retention.receive(notice);
  }

  private message(from: number, range: number, message: Message): void {
    let replica = this.table.byRange.get(range);
    if (replica !== undefined && replica.id < message.to && isFromLeader(message)) {
      // The leader addresses a newer replica id on this store, so the local replica has been removed.
      this.host.destroy(replica, 0);
      return;
    }
    if (replica?.isForked === true && isFromLeader(message)) {
      // The range has a leader elsewhere, whose log may conflict with committed entries here. It replaces this replica.
      this.host.destroy(replica, 0);
      return;
    }
    if (replica === undefined) {
      const successor = this.table.successorOf(range);
      if (successor !== undefined) this.sendGone(from, range, message.from, successor);
      else if (this.createsReplica(message)) replica = this.table.createEmpty(range, message.to);
    }
    if (replica === undefined || replica.id !== message.to) return;
    if (this.isGone(replica, message.from)) return this.sendGone(from, range, message.from, 0);
    replica.routes.set(message.from, from);
    replica.silentTicks = 0;
    replica.raft.step(message);
    this.host.touched(replica);
  }

  /**
   * Returns whether a message creates the replica that it addresses. A pre-vote must, because a majority of a new
   * range's voters may have skipped its split. A restored store may have lost the replica with entries that it had
   * acknowledged, so it waits for a leader.
   */
  private createsReplica(message: Message): boolean {
    return isFromLeader(message) || (message.kind === MESSAGE.PRE_VOTE && !this.host.wasRestored());
  }

  /**
   * Just after start, asks other stores several times whether the replicas found on disk are still members, before any
   * of them may campaign. Otherwise a majority that an operator gave up as lost could return and elect a leader.
   */
  tick(): void {
    const tick = this.ticks++;
    if (tick >= EARLY_TICKS || tick % EARLY_TICKS_BETWEEN !== 0) return;
    for (const replica of this.table.byRange.values())
      if (replica.raft.leader === NOBODY) this.inquire(replica, 0);
  }

  /**
   * Asks every store that the replica knows whether it is still a member. Only a store that knows it is not replies.
   */
  inquire(replica: Replica, other: number): void {
    const { rangeId, id, descriptor, install, routes, chunksFrom } = replica;
    const { members } = descriptor ?? install?.head?.descriptor ?? { members: [] };
    const stores = new Set([...members.map(({ store }) => store), ...routes.values(), chunksFrom, other]);
    // An empty replica knows no members, and a restart makes it forget which stores have addressed it.
    if (members.length === 0)
      for (const store of peerStores(this.own, this.table.byRange.values())) stores.add(store);
    for (const store of stores) {
      if (store === 0 || store === this.own) continue;
      this.body.reset().number(id);
      if (descriptor !== undefined) {
        const { keySpaceId, epoch, boundary } = descriptor;
        this.body.number(keySpaceId).number(epoch).blob(boundary.start).blob(boundary.end);
      }
      this.frames.add(store, ITEM.INQUIRY, rangeId, this.body.view());
    }
  }

  private inquiry(from: number, range: number, body: Uint8Array): void {
    const reader = new VarintReader(body);
    const id = reader.number();
    const inquired = reader.remaining === 0 ? undefined : readInquiredRange(reader);
    if (!reader.isDone) return;
    const replica = this.table.byRange.get(range);
    const successor = this.table.successorOf(range);
    if (replica === undefined ? successor !== undefined : this.isGone(replica, id))
      this.sendGone(from, range, id, successor ?? 0);
    else if (inquired !== undefined) {
      const recovered = this.recoveredOver(range, inquired);
      if (recovered === undefined) return;
      // A range keeps its first key in a split. If that key was not taken over, the range may still exist with fewer
      // keys, and only this replica of it is obsolete.
      const isReplaced = contains(recovered.boundary, inquired.boundary.start);
      this.sendGone(from, range, id, isReplaced ? recovered.id : 0);
    }
  }

  /** Returns whether the sender was once a member and has been removed for good. */
  private isGone({ state, raft }: Replica, from: ReplicaId): boolean {
    if (state === undefined || from >= state.descriptor.nextReplica) return false;
    if (memberOf(state.descriptor, from) !== undefined) return false;
    const { voters, outgoing, learners } = raft.configuration;
    return !voters.includes(from) && !outgoing.includes(from) && !learners.includes(from);
  }

  /** Returns a local range that has taken over keys of `range` through a forced recovery. */
  private recoveredOver(range: number, inquired: InquiredRange): Descriptor | undefined {
    for (const { rangeId, descriptor } of this.table.byRange.values())
      if (descriptor !== undefined && rangeId !== range && isRecoveredOver(descriptor, inquired))
        return descriptor;
    return undefined;
  }

  private sendGone(store: number, range: number, replica: number, target: number): void {
    this.frames.add(store, ITEM.GONE, range, this.body.reset().number(replica).number(target).view());
  }

  private gone(range: number, body: Uint8Array): void {
    const reader = new VarintReader(body);
    const id = reader.number();
    const target = reader.number();
    const replica = this.table.byRange.get(range);
    if (!reader.isDone || replica === undefined || replica.id !== id) return;
    if (target === 0 || !this.isAwaited(replica, target)) this.host.destroy(replica, target);
  }

  /**
   * Returns whether the local replica of `target` may still absorb this replica, which must then be kept. The wait is
   * bounded: the target may have skipped the merge through a snapshot that no longer lists the source, and may have
   * passed the keys on to a range that cannot be installed here until this replica is gone.
   */
  private isAwaited(replica: Replica, target: number): boolean {
    const absorber = this.table.byRange.get(target);
    const boundary = replica.heldBoundary;
    if (absorber === undefined || boundary === undefined) return false;
    const { descriptor, raft, appliedIndex } = absorber;
    if (descriptor !== undefined && covers(descriptor.boundary, boundary)) return false;
    const isIdle = raft.leader !== NOBODY && appliedIndex === raft.commitIndex;
    const since = (isIdle ? this.awaitedSince.get(replica) : undefined) ?? this.ticks;
    this.awaitedSince.set(replica, since);
    return this.ticks - since < AWAITED_TICKS;
  }

  // -- Snapshots -----------------------------------------------------------------------------------------------

  private chunk(from: number, range: number, body: Uint8Array): void {
    const chunk = decodeChunk(body);
    const replica = this.table.byRange.get(range);
    if (chunk === undefined || replica === undefined || replica.id !== chunk.to) {
      this.dropped++;
      return;
    }
    replica.routes.set(chunk.from, from);
    const isSameSender = replica.chunksFrom === from;
    replica.chunksFrom = from;
    replica.silentTicks = 0;
    const { transfer, number, part } = chunk;
    const { install } = replica;
    if (install?.transfer === transfer) this.continueCopy(replica, install, chunk);
    else if (transfer === replica.lastTransfer) this.respond(replica, transfer, 0, PROGRESS.TAKEN);
    else if (number > 0 || part === PART.REQUEST || install?.isAdmitted)
      this.respond(replica, transfer, 0, PROGRESS.UNKNOWN);
    else this.beginCopy(replica, chunk, isSameSender);
    this.host.touched(replica);
  }

  private beginCopy(replica: Replica, chunk: Chunk, isSameSender: boolean): void {
    const install = new Install(replica.rangeId, chunk.transfer, replica.install?.stagedBytes);
    if (!install.take(0, chunk.part === PART.LAST, chunk.bytes)) {
      this.dropped++;
      return;
    }
    if (!this.makeRoom(replica, install)) return;
    replica.lag.copyBegins(
      isSameSender
        ? 'the leader has given up the copy, or the log behind it'
        : 'the range has another leader',
    );
    replica.install = install;
  }

  private continueCopy(replica: Replica, install: Install, { number, part, bytes }: Chunk): void {
    install.silentTicks = 0;
    if (part === PART.REQUEST || install.total > 0 || install.isAbandoned) install.mustRespond = true;
    else if (this.makeRoom(replica, install) && !install.take(number, part === PART.LAST, bytes))
      this.dropped++;
  }

  /**
   * Returns true if the disk has room for a copy. While space is being freed, a chunk gets no answer, and its sender repeats
   * it. A copy that cannot fit is refused, and its staged chunks are deleted.
   */
  private makeRoom(replica: Replica, install: Install): boolean {
    install.expectedBytes ||= this.host.rangeBytes(replica.rangeId);
    const room = this.host.roomFor(install, replica);
    if (room.kind === 'outdated') replica.dropState();
    else if (room.kind === 'missing') {
      replica.install &&= Install.abandoned(replica.rangeId);
      replica.lag.copyRefused(room.bytes);
      this.respond(replica, install.transfer, 0, PROGRESS.NO_ROOM);
    }
    return room.kind === 'enough';
  }

  /**
   * Runs between turns. It reports a snapshot's progress to the sender, and hands a complete snapshot to Raft once the
   * table admits it. It returns true if the replica has work to do.
   */
  respondToSnapshot(replica: Replica): boolean {
    const { install } = replica;
    if (install === undefined || install.isAbandoned) return false;
    if (install.isComplete && !install.isAdmitted && !install.isUnwanted && this.table.admits(replica)) {
      install.isAdmitted = replica.raft.snapshotReceived(install.head!.meta);
      install.isUnwanted = !install.isAdmitted;
    }
    const isTaken = install.isCommitted || install.isUnwanted;
    if (isTaken && replica.lastTransfer !== install.transfer) {
      replica.lastTransfer = install.transfer;
      install.mustRespond = true;
    }
    const progress = isTaken ? PROGRESS.TAKEN : PROGRESS.UNDER_WAY;
    if (install.mustRespond) this.respond(replica, install.transfer, install.staged, progress);
    install.mustRespond = false;
    return install.isAdmitted || install.isUnwanted;
  }

  private respond(replica: Replica, transfer: number, received: number, progress: number): void {
    const response = { from: replica.id, transfer, received, progress };
    const body = encodeChunkResponse(this.body, response);
    this.frames.add(replica.chunksFrom, ITEM.CHUNK_RESPONSE, replica.rangeId, body);
  }
}

/** Returns whether only a leader sends this kind of message. */
function isFromLeader({ kind }: Message): boolean {
  return kind === MESSAGE.APPEND || kind === MESSAGE.HEARTBEAT;
}

/** Rejects messages without a sender, and proposals that are not commands, because every replica parses each entry. */
function isWellFormed(message: Message): boolean {
  if (message.from === NOBODY) return false;
  return message.kind !== MESSAGE.PROPOSE || message.proposals.every(({ data }) => isCommand(data));
}
