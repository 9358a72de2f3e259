/**
 * The client for ordered, batched commands from a store thread. Only the services that run in a store may use it, which are
 * the sessions and the retained messages. A feature on the main thread uses kv/client/client.ts instead. Both apply a command
 * at most once, so add no third client.
 */

import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { RangeLocation } from '../client/range-cache.js';
import { compareKeys, copyOf } from '../keys.js';
import { type Boundary, type Coprocessor, intersection, onlyKey, overlap, wholeService } from '../kv.js';
import type { Outcome } from '../replicated/commands.js';
import type { EntryHolder } from '../replicated/entry-memory.js';
import { randomU53 } from '../replicated/identity.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';
import { NO_CALLER, ProposalQueue, type ProposalQueueOwner } from './proposal-queue.js';
import { ProposalServer } from './proposal-server.js';
import { findAt, RangeDirectory, type RemoteSources, unknownRange } from './range-directory.js';
import { isSameRange, RangeTarget } from './range-target.js';

export interface RangeProposerOwner extends ProposalQueueOwner {
  /**
   * Routes a command with `forward` or `scatter`. It is called if the service has several ranges, or if its ranges have
   * changed since the command was submitted.
   */
  route(request: RangeRequest): void;
  /** True while commands must be routed even if the service has a single range. */
  readonly mustRoute?: boolean;
}

/** A command that is being routed to the ranges that it concerns. */
export class RangeRequest {
  caller: number;
  readonly callId: number;
  readonly command: Uint8Array;
  readonly canWait: boolean;
  /** True if the command was queued before, for a range that has since split or merged. */
  isRerouted = false;
  /** The owner's response to the time-out: true if the command must still be applied. Undefined before a time-out. */
  mustApply: boolean | undefined;
  /** A callback that runs once, when the request finishes or times out. */
  onEnd: (() => void) | undefined;

  constructor(caller: number, callId: number, command: Uint8Array, canWait = false) {
    this.caller = caller;
    this.callId = callId;
    this.command = command;
    this.canWait = canWait;
  }

  /** True after a time-out, and after a refusal that the owner treats like one. */
  get hasTimedOut(): boolean {
    return this.mustApply !== undefined;
  }

  end(): void {
    this.onEnd?.();
    this.onEnd = undefined;
  }
}

/**
 * Encodes the command for the range with the boundary `range`, limited to the keys in `scope`. It is called again if
 * the range splits or merges.
 */
export type CommandEncoder = (writer: ByteWriter, scope: Boundary, range: Boundary) => unknown;
/** The outputs of several ranges for one request. An output that was lost is undefined. */
export type Outputs = readonly (Uint8Array | undefined)[];

/** One command that is sent to all ranges that overlap a span of keys. */
interface Round {
  readonly request: RangeRequest;
  readonly write: CommandEncoder;
  readonly done: ((outputs: Outputs) => void) | undefined;
  readonly outputs: (Uint8Array | undefined)[];
  open: number;
}

/** The part of a round that goes to a single range. */
interface Part {
  readonly round: Round;
  readonly scope: Boundary;
}

type Call = number | Part;

interface RangeQueue {
  readonly boundary: Boundary;
  readonly target: RangeTarget;
  readonly queue: ProposalQueue<Call>;
}

/** The size that the queues of a service share. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;

/**
 * Proposes this store's commands to the ranges of a service, local or remote (range-directory.ts). Commands for one key
 * are applied in the order of submission and exactly once, even while ranges split, merge and move. As long as the
 * service has a single range, commands go straight into that range's proposal queue.
 *
 * A `ProposalQueue` serves one range at one epoch. When the directory shows other ranges for its keys, the queue asks
 * them for the outcomes of its entries in flight (range-target.ts), and new commands still join it. Once all queues
 * that overlap the new ranges have settled, their remaining commands move to new queues, in order and ahead of any new
 * command. Each of them stays limited to the keys for which it was meant.
 *
 * The class is pure, and is driven like a `ProposalQueue`.
 */
export class RangeProposer<C extends Coprocessor = Coprocessor> implements EntryHolder {
  /** A random id that is new each time the store starts. */
  readonly incarnation: number;
  readonly directory: RangeDirectory;
  private readonly store: RaftStore;
  private readonly server: ProposalServer;
  private readonly owner: RangeProposerOwner;
  private readonly prelude: Uint8Array | undefined;
  /** One queue per range, in key order. Together they cover all keys of the service. */
  private rangeQueues: readonly RangeQueue[];
  private readonly bySession = new Map<number, ProposalQueue<Call>>();
  private cached: LocalRanges<C> | undefined;
  private seenChanges = -1;
  /** True if a queue's range has changed, and the queue waits for its own outcomes or for those of a neighbour. */
  private isFollowing = false;
  /** True if the queues that make no progress hold their share of the memory. */
  private isStalledFull = false;
  private readonly staged = { isUsed: false, caller: 0, callId: 0, command: new ByteWriter(1024) };

  /** `prelude` is a command that opens every log entry (see `ProposalQueue.prelude`). */
  constructor(
    store: RaftStore,
    service: number,
    owner: RangeProposerOwner,
    prelude?: Uint8Array,
    remote?: RemoteSources,
  ) {
    this.directory = new RangeDirectory(store, service, remote);
    this.incarnation = randomU53(store.env.random) || 1;
    this.store = store;
    this.owner = owner;
    this.prelude = prelude;
    this.server = new ProposalServer(
      store,
      this.directory,
      session => this.bySession.get(session),
      remote?.wire,
    );
    this.rangeQueues = [this.queueFor(unknownRange(wholeService(service)))];
    store.memory.holders.push(this);
  }

  // -- Ranges --------------------------------------------------------------------------------------------------

  private get local(): LocalRanges<C> {
    if (this.cached !== undefined) return this.cached;
    const ranges = this.directory.isAllLocal ? this.directory.replicas : [];
    return (this.cached = { ranges, coprocessors: ranges.map(({ state }) => state!.coprocessor as C) });
  }

  /** Returns the service's local replicas in key order, or an empty list unless all ranges have one. */
  get ranges(): readonly Replica[] {
    return this.local.ranges;
  }

  /** Returns the coprocessors of the local replicas, in the same order as `ranges`. */
  get coprocessors(): readonly C[] {
    return this.local.coprocessors;
  }

  /** Returns the coprocessor of the local replica that holds `key`, if there is one. */
  coprocessorFor(key: Uint8Array): C | undefined {
    return this.directory.replicaAt(key)?.state?.coprocessor as C | undefined;
  }

  get hasAllRanges(): boolean {
    return this.ranges.length > 0;
  }

  /** True if a leader is known for every range. */
  get hasLeaders(): boolean {
    const { ranges } = this.directory;
    const isLed = (location: RangeLocation) => this.directory.leaderOf(location) !== 0;
    return ranges.length > 0 && ranges.every(isLed);
  }

  /** True if the store is of use to its clients. A gateway is, as long as any of the ranges has a leader. */
  get isLed(): boolean {
    const { directory } = this;
    return directory.isGateway
      ? directory.ranges.some(one => directory.leaderOf(one) !== 0)
      : this.hasLeaders;
  }

  get leadsFirst(): boolean {
    return this.ranges[0]?.isLeader === true;
  }

  /** Must be called when the leader, the boundary or the local replica of any range has changed. */
  changed(): void {
    this.cached = undefined;
    this.directory.changed();
  }

  private queueFor(location: RangeLocation): RangeQueue {
    const { env } = this.store;
    const target = new RangeTarget(location, this.store, this.directory, this.server);
    const queue = new ProposalQueue<Call>(randomU53(env.random) || 1, target, this.queueOwner, env.clock);
    queue.prelude = this.prelude;
    this.bySession.set(queue.session, queue);
    return { boundary: location.boundary, target, queue };
  }

  /** Replaces the queues of ranges that have split or merged, as far as they have settled. */
  private followRanges(): void {
    const { directory } = this;
    if (this.seenChanges !== directory.changes) {
      this.seenChanges = directory.changes;
      for (const { target } of this.rangeQueues) target.update();
      for (const { queue } of this.rangeQueues) queue.changed();
    }
    this.isFollowing = false;
    for (const { queues, ranges } of groupsOf(this.rangeQueues, directory.ranges)) {
      if (queues.length === 1 && isSameRange(queues[0]!.target.origin, ranges[0]!)) continue;
      if (queues.every(({ queue, target }) => queue.isSettled || target.isDiscarded))
        this.replace(queues, ranges);
      else this.isFollowing = true;
    }
  }

  /** Replaces adjacent queues with those of `ranges`, which cover the same keys, and moves their commands over. */
  private replace(ended: readonly RangeQueue[], ranges: readonly RangeLocation[]): void {
    assert(
      compareKeys(ended[0]!.boundary.start, ranges[0]!.boundary.start) === 0 &&
        compareKeys(ended.at(-1)!.boundary.end, ranges.at(-1)!.boundary.end) === 0,
      'the new queues cover the keys of those that they replace',
    );
    const remainders = ended.map(({ queue }) => queue.takeUnapplied());
    for (const { queue } of ended) this.bySession.delete(queue.session);
    const created = ranges.map(range => this.queueFor(range));
    this.rangeQueues = this.rangeQueues.flatMap(one =>
      one === ended[0] ? created : ended.includes(one) ? [] : one,
    );
    for (const { queue, target } of created) {
      target.update();
      queue.dueMs = Math.min(...remainders.map(({ dueMs }) => dueMs));
    }
    for (const { caller, callId, command } of remainders.flatMap(({ unapplied }) => unapplied))
      if (typeof callId === 'number') this.reroute(new RangeRequest(caller, callId, command));
      else this.enqueueParts(dequeuePart(callId, caller), callId.scope);
    for (const { queue } of created) {
      queue.cut();
      queue.dueMs = Number.POSITIVE_INFINITY;
    }
    const nowMs = this.store.env.clock.monotonicMs();
    for (const { run, dueMs } of remainders.flatMap(({ waiters }) => waiters))
      this.whenDone(run, dueMs - nowMs);
  }

  private reroute(request: RangeRequest): void {
    request.isRerouted = true;
    this.owner.route(request);
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** Starts a command. The caller writes the command to the returned writer and then calls `end`. */
  begin(caller: number, callId: number): ByteWriter {
    const { rangeQueues, staged } = this;
    staged.isUsed = rangeQueues.length > 1 || this.owner.mustRoute === true;
    if (!staged.isUsed) return rangeQueues[0]!.queue.begin(caller, callId);
    staged.caller = caller;
    staged.callId = callId;
    return staged.command.reset();
  }

  end(canWait = false): void {
    const { rangeQueues, staged } = this;
    if (!staged.isUsed) this.endIn(rangeQueues[0]!.queue, canWait);
    else this.owner.route(new RangeRequest(staged.caller, staged.callId, staged.command.take(), canWait));
  }

  /** Submits a command to the range that contains `key`. No caller waits for the result. */
  submitTo(key: Uint8Array, command: Uint8Array): void {
    this.submitIn(onlyKey(key), command);
  }

  /** Submits a command to all ranges that overlap `span`. No caller waits for the result. */
  submitIn(span: Boundary, command: Uint8Array, canWait = false): void {
    this.scatter(new RangeRequest(NO_CALLER, 0, command, canWait), span, writer => writer.raw(command));
  }

  /** Returns the number of ranges that overlap `span`. */
  countIn(span: Boundary): number {
    let count = 0;
    for (const { boundary } of this.rangeQueues) if (overlap(boundary, span)) count++;
    return count;
  }

  /** Returns the boundaries of the ranges that overlap `span`, in key order. */
  boundariesIn(span: Boundary): Boundary[] {
    return this.rangeQueues.map(({ boundary }) => boundary).filter(boundary => overlap(boundary, span));
  }

  /** Returns the boundary of the range to which `forward` sends a key. */
  boundaryAt(key: Uint8Array): Boundary {
    return findAt(this.rangeQueues, key, boundaryOf)!.boundary;
  }

  /**
   * Forwards a request to the range that contains `key`, unchanged or as encoded by `write`. The request is routed
   * again if that range splits or merges.
   */
  forward(
    { caller, callId, command, canWait }: RangeRequest,
    key: Uint8Array,
    write?: (writer: ByteWriter) => unknown,
  ): void {
    const { queue } = findAt(this.rangeQueues, key, boundaryOf)!;
    const writer = queue.begin(caller, callId);
    if (write === undefined) writer.raw(command);
    else write(writer);
    this.endIn(queue, canWait);
  }

  private endIn(queue: ProposalQueue<Call>, canWait: boolean): void {
    const bytes = queue.end(canWait);
    if (!canWait) this.store.pacer.add(bytes);
  }

  /**
   * Sends each range that overlaps `span` a command for its part of the span. `done` receives all outputs, and must
   * start another round or call {@link finish}. A request that was withdrawn after a time-out is not sent.
   */
  scatter(
    request: RangeRequest,
    span: Boundary,
    write: CommandEncoder,
    done?: (outputs: Outputs) => void,
  ): void {
    this.enqueueParts({ request, write, done, outputs: [], open: 0 }, span);
  }

  private enqueueParts(round: Round, span: Boundary): void {
    const { caller, canWait, mustApply } = round.request;
    for (const { boundary, queue } of this.rangeQueues) {
      if (!overlap(boundary, span)) continue;
      round.open++;
      if (mustApply === false) continue;
      const scope = intersection(boundary, span);
      round.write(queue.begin(caller, { round, scope }), scope, boundary);
      this.endIn(queue, canWait);
    }
  }

  /** Reports a request to the owner as applied, as if a single range had returned `output`. */
  finish(request: RangeRequest, output: Uint8Array | undefined): void {
    request.end();
    this.owner.applied(
      request.caller,
      request.callId,
      new ByteReader(request.command),
      output && new ByteReader(output),
    );
  }

  private readonly queueOwner: ProposalQueueOwner<Call> = {
    applied: (caller, call, command, output) => {
      if (typeof call === 'number') return this.owner.applied(caller, call, command, output);
      const round = dequeuePart(call, caller);
      round.outputs.push(output && copyOf(output.bytes, output.position, output.end));
      if (round.open === 0) round.done?.(round.outputs);
    },
    timedOut: (caller, call, command) => {
      if (typeof call === 'number') return this.owner.timedOut(caller, call, command);
      const { request } = call.round;
      const stays =
        request.mustApply ?? this.owner.timedOut(caller, request.callId, new ByteReader(request.command));
      if (stays === 'waits') return stays;
      request.mustApply = stays;
      request.caller = NO_CALLER;
      request.end();
      return stays;
    },
  };

  // -- Operations on all queues --------------------------------------------------------------------------------

  /** Handles an outcome that the store reports for any session. */
  outcome(range: number, session: number, sequence: number, outcome: Outcome, output: Uint8Array): void {
    this.server.outcome(range, session, sequence, outcome, output);
  }

  /** The size of all commands that are not applied yet. */
  get unappliedBytes(): number {
    let bytes = 0;
    for (const { queue } of this.rangeQueues) bytes += queue.unappliedBytes;
    return bytes;
  }

  private get heldBytes(): number {
    let bytes = 0;
    for (const { queue } of this.rangeQueues) bytes += queue.heldBytes;
    return bytes;
  }

  /**
   * True if callers should pause: half of the ranges in use have a backlog, or the shared memory is used up. One slow
   * range among several thus holds only the callers that wait for it.
   */
  get isBehind(): boolean {
    const { rangeQueues } = this;
    if (!rangeQueues.some(({ queue }) => queue.isBehind)) return false;
    const inUse = rangeQueues.filter(({ queue }) => queue.isProgressing);
    const behind = inUse.filter(({ queue }) => queue.hasBacklog);
    return 2 * behind.length >= inUse.length || this.heldBytes > HELD_BYTES_MAX;
  }

  get isSlow(): boolean {
    return this.rangeQueues.some(({ queue }) => queue.isSlow);
  }

  get hasBacklog(): boolean {
    return this.rangeQueues.some(({ queue }) => queue.hasBacklog);
  }

  /** True if all new commands must be refused. With several ranges, `isBehind` and `isFullFor` act long before. */
  get isFull(): boolean {
    return this.heldBytes > HELD_BYTES_MAX * Math.min(this.rangeQueues.length, 2);
  }

  /** Returns true if new commands for the keys of `span` must be refused, because a stalled range has enough. */
  isFullFor(span: Boundary): boolean {
    if (!this.isStalledFull) return false;
    return this.rangeQueues.some(({ queue, boundary }) => queue.isStalled && overlap(boundary, span));
  }

  get isEmpty(): boolean {
    return this.rangeQueues.every(({ queue }) => queue.isEmpty);
  }

  get pending(): boolean {
    const isChanged = this.seenChanges !== this.directory.changes;
    if (isChanged && !this.store.isCommitting) return true;
    return !this.store.pacer.isPausing && this.rangeQueues.some(({ queue }) => queue.pending);
  }

  flush(): void {
    const mustFollow = this.isFollowing || this.seenChanges !== this.directory.changes;
    if (mustFollow && !this.store.isCommitting) this.followRanges();
    if (!this.store.pacer.isPausing) for (const { queue } of this.rangeQueues) queue.flush();
  }

  tick(): void {
    this.directory.tick();
    this.server.tick();
    let stalledBytes = 0;
    for (const { queue } of this.rangeQueues) {
      queue.tick();
      if (queue.isStalled) stalledBytes += queue.heldBytes;
    }
    this.isStalledFull = stalledBytes > HELD_BYTES_MAX / 2;
  }

  listBuffers(used: Set<ArrayBufferLike>): void {
    for (const { queue } of this.rangeQueues) queue.listBuffers(used);
  }

  forget(caller: number): void {
    for (const { queue } of this.rangeQueues) queue.forget(caller);
  }

  /** Calls `run` once all commands submitted so far are applied, or after `timeoutMs`. */
  whenDone(run: () => void, timeoutMs: number): void {
    let waits = this.rangeQueues.length;
    const one = () => {
      if (--waits === 0) run();
    };
    // One range of many that has lost its majority must not delay every barrier of the cluster.
    const skipsStalled = waits > 1 && this.directory.isGateway;
    for (const { queue } of this.rangeQueues)
      if (skipsStalled && queue.isStalled) one();
      else queue.whenDone(one, timeoutMs);
  }
}

/**
 * Accounts for a part that has left its queue, and records in the request if the queue says that the caller is gone.
 */
function dequeuePart({ round }: Part, caller: number): Round {
  assert(round.open > 0, 'each part of a round leaves its queue once');
  round.open--;
  if (caller === NO_CALLER) round.request.caller = caller;
  return round;
}

interface LocalRanges<C> {
  readonly ranges: readonly Replica[];
  readonly coprocessors: readonly C[];
}

function boundaryOf({ boundary }: RangeQueue): Boundary {
  return boundary;
}

/** Cuts two lists that cover the same keys wherever both have a boundary. It yields nothing if either is empty. */
function* groupsOf(queues: readonly RangeQueue[], ranges: readonly RangeLocation[]) {
  let [queueFrom, rangeFrom] = [0, 0];
  for (let queue = 0, range = 0; queue < queues.length && range < ranges.length;) {
    const order = compareKeys(queues[queue]!.boundary.end, ranges[range]!.boundary.end);
    if (order <= 0) queue++;
    if (order >= 0) range++;
    if (order !== 0) continue;
    yield { queues: queues.slice(queueFrom, queue), ranges: ranges.slice(rangeFrom, range) };
    [queueFrom, rangeFrom] = [queue, range];
  }
}
