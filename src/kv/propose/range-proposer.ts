import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { compareKeys, copyOf } from '../keys.js';
import {
  type Boundary,
  type Coprocessor,
  contains,
  intersection,
  onlyKey,
  overlap,
  wholeService,
} from '../kv.js';
import type { Descriptor } from '../replicated/descriptor.js';
import { randomU53 } from '../replicated/identity.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';
import { NO_CALLER, ProposalQueue, type ProposalQueueOwner } from './proposal-queue.js';
import { RangeDirectory, type RemoteSources } from './range-directory.js';

export interface RangeProposerOwner extends ProposalQueueOwner {
  /**
   * Routes a command with `forward` or `scatter`. It is called if the service has several ranges, or if its ranges have
   * changed since the command was submitted.
   */
  route(request: RangeRequest): void;
  /** True if commands must be routed even while the service has a single range. */
  readonly mustRoute?: boolean;
}

/** A command that is being routed to the ranges that it concerns. */
export class RangeRequest {
  caller: number;
  readonly callId: number;
  readonly command: Uint8Array;
  readonly canWait: boolean;
  /** The owner's answer to the time-out: true if the command must still be applied. Undefined before a time-out. */
  mustApply: boolean | undefined;
  /** A callback that runs once, when the request finishes or times out. */
  onEnd: (() => void) | undefined;

  constructor(caller: number, callId: number, command: Uint8Array, canWait = false) {
    this.caller = caller;
    this.callId = callId;
    this.command = command;
    this.canWait = canWait;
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
type RangeShape = Pick<Descriptor, 'id' | 'epoch' | 'boundary'>;

interface RangeQueue extends RangeShape {
  readonly queue: ProposalQueue<Call>;
}

/**
 * Proposes this store's commands to a service, of whose ranges the store has all replicas. Commands for one key are
 * applied in the order of submission and exactly once, even while ranges split and merge. As long as the service has a
 * single range, commands go straight into that range's proposal queue.
 *
 * A `ProposalQueue` serves one range at one epoch. Once the local replicas show other ranges for its keys, no range can
 * apply any more of its proposals. The new ranges know how many were applied, because splits and merges pass that
 * record on (kv/replicated/proposal-dedup.ts). The remaining commands move to the queues of the new ranges, in order
 * and ahead of any new command. Each of them stays limited to the keys for which it was meant.
 *
 * Nothing new is proposed while a replica is missing locally. The class is pure, and is driven like a `ProposalQueue`.
 */
export class RangeProposer<C extends Coprocessor = Coprocessor> {
  /** A random id that is new each time the store starts. */
  readonly incarnation: number;
  readonly directory: RangeDirectory;
  private readonly store: RaftStore;
  private readonly service: number;
  private readonly owner: RangeProposerOwner;
  private readonly prelude: Uint8Array | undefined;
  /** One queue per range, in key order. Together they cover all keys of the service. */
  private rangeQueues: readonly RangeQueue[];
  private cached: LocalRanges<C> | undefined;
  private isChanged = true;
  private readonly staged = { caller: 0, callId: 0, command: new ByteWriter(1024) };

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
    this.service = service;
    this.owner = owner;
    this.prelude = prelude;
    this.rangeQueues = [this.queueFor({ id: 0, epoch: 0, boundary: wholeService(service) })];
  }

  // -- Ranges --------------------------------------------------------------------------------------------------

  private get local(): LocalRanges<C> {
    return (this.cached ??= findRanges(this.store, this.service));
  }

  /** Returns the service's local replicas in key order, or an empty list if any range is missing. */
  get ranges(): readonly Replica[] {
    return this.local.ranges;
  }

  /** Returns the coprocessors of the local replicas, in the same order as `ranges`. */
  get coprocessors(): readonly C[] {
    return this.local.coprocessors;
  }

  coprocessorFor(key: Uint8Array): C | undefined {
    const { descriptors, coprocessors } = this.local;
    return coprocessors[descriptors.findIndex(({ boundary }) => contains(boundary, key))];
  }

  get hasAllRanges(): boolean {
    return this.ranges.length > 0;
  }

  get hasLeaders(): boolean {
    return this.hasAllRanges && this.ranges.every(({ leaderStore }) => leaderStore !== 0);
  }

  get leadsFirst(): boolean {
    return this.ranges[0]?.isLeader === true;
  }

  /** Returns the highest command format version that all ranges of the service support. */
  get version(): number {
    return this.local.version;
  }

  /** Must be called when the leader, the boundary or the local replica of any range has changed. */
  changed(): void {
    this.cached = undefined;
    this.directory.changed();
    this.isChanged = true;
    for (const { queue } of this.rangeQueues) queue.changed();
  }

  private queueFor({ id, epoch, boundary }: RangeShape): RangeQueue {
    const { store } = this;
    const find = () => {
      const replica = store.replica(id);
      return replica?.descriptor?.epoch === epoch ? replica : undefined;
    };
    const queue = new ProposalQueue<Call>(
      randomU53(store.env.random) || 1,
      store,
      find,
      this.queueOwner,
      store.env.clock,
    );
    queue.prelude = this.prelude;
    return { id, epoch, boundary, queue };
  }

  /** Replaces the queues of ranges that have split or merged, and moves their unapplied commands to the new queues. */
  private followRanges(): void {
    this.isChanged = false;
    const { ranges, descriptors } = this.local;
    const previous = this.rangeQueues;
    const ended = previous.filter(entry => !descriptors.some(range => isSame(range, entry)));
    if (ranges.length === 0 || ended.length === 0) return;
    for (const { queue, boundary } of ended)
      queue.finishApplied(ranges.find(range => overlap(range.heldBoundary!, boundary))!.state!.sessions);
    const remainders = ended.map(({ queue }) => queue.takeUnapplied());
    this.rangeQueues = descriptors.map(
      range => previous.find(entry => isSame(range, entry)) ?? this.queueFor(range),
    );
    const created = this.rangeQueues.filter(entry => !previous.includes(entry));
    for (const { queue } of created) queue.dueMs = Math.min(...remainders.map(({ dueMs }) => dueMs));
    for (const { caller, callId, command } of remainders.flatMap(({ unapplied }) => unapplied))
      if (typeof callId === 'number') this.owner.route(new RangeRequest(caller, callId, command));
      else this.enqueueParts(dequeuePart(callId, caller), callId.scope);
    for (const { queue } of created) {
      queue.cut();
      queue.dueMs = Number.POSITIVE_INFINITY;
    }
    const nowMs = this.store.env.clock.monotonicMs();
    for (const { run, dueMs } of remainders.flatMap(({ waiters }) => waiters))
      this.whenDone(run, dueMs - nowMs);
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** Starts a command. The caller writes the command to the returned writer and then calls `end`. */
  begin(caller: number, callId: number): ByteWriter {
    const { rangeQueues, staged } = this;
    if (rangeQueues.length === 1 && !this.owner.mustRoute) return rangeQueues[0]!.queue.begin(caller, callId);
    staged.caller = caller;
    staged.callId = callId;
    return staged.command.reset();
  }

  end(canWait = false): void {
    const { rangeQueues, staged } = this;
    if (rangeQueues.length === 1 && !this.owner.mustRoute) rangeQueues[0]!.queue.end(canWait);
    else this.owner.route(new RangeRequest(staged.caller, staged.callId, staged.command.copy(), canWait));
  }

  /** Submits a command to the range that contains `key`. No caller waits for the result. */
  submitTo(key: Uint8Array, command: Uint8Array): void {
    this.scatter(new RangeRequest(NO_CALLER, 0, command), onlyKey(key), writer => writer.raw(command));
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

  /**
   * Forwards a request to the range that contains `key`, unchanged or as encoded by `write`. The request is routed
   * again if that range splits or merges.
   */
  forward(
    { caller, callId, command, canWait }: RangeRequest,
    key: Uint8Array,
    write?: (writer: ByteWriter) => unknown,
  ): void {
    const { queue } = this.rangeQueues.find(({ boundary }) => contains(boundary, key))!;
    const writer = queue.begin(caller, callId);
    if (write === undefined) writer.raw(command);
    else write(writer);
    queue.end(canWait);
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
      queue.end(canWait);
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
      request.mustApply ??= this.owner.timedOut(caller, request.callId, new ByteReader(request.command));
      request.caller = NO_CALLER;
      request.end();
      return request.mustApply;
    },
  };

  // -- Operations on all queues --------------------------------------------------------------------------------

  proposalQueueOf(session: number): Pick<ProposalQueue, 'outcome'> | undefined {
    for (const { queue } of this.rangeQueues) if (queue.session === session) return queue;
    return undefined;
  }

  get isBehind(): boolean {
    return this.rangeQueues.some(({ queue }) => queue.isBehind);
  }

  get hasBacklog(): boolean {
    return this.rangeQueues.some(({ queue }) => queue.hasBacklog);
  }

  get isFull(): boolean {
    return this.rangeQueues.some(({ queue }) => queue.isFull);
  }

  /** Returns true if new commands for the keys of `span` must be refused. */
  isFullFor(span: Boundary): boolean {
    return this.rangeQueues.some(({ queue, boundary }) => queue.isFull && overlap(boundary, span));
  }

  get isEmpty(): boolean {
    return this.rangeQueues.every(({ queue }) => queue.isEmpty);
  }

  get pending(): boolean {
    return (
      (this.isChanged && !this.store.isCommitting) || this.rangeQueues.some(({ queue }) => queue.pending)
    );
  }

  flush(): void {
    if (this.isChanged && !this.store.isCommitting) this.followRanges();
    for (const { queue } of this.rangeQueues)
      if (this.hasAllRanges) queue.flush();
      else queue.cut();
  }

  tick(): void {
    this.directory.tick();
    for (const { queue } of this.rangeQueues) queue.tick();
  }

  forget(caller: number): void {
    for (const { queue } of this.rangeQueues) queue.forget(caller);
  }

  whenDone(run: () => void, timeoutMs: number): void {
    let waits = this.rangeQueues.length;
    const one = () => {
      if (--waits === 0) run();
    };
    for (const { queue } of this.rangeQueues) queue.whenDone(one, timeoutMs);
  }
}

/**
 * Accounts for a part that has left its queue, and records in the request if the queue says that the caller is gone.
 */
function dequeuePart({ round }: Part, caller: number): Round {
  round.open--;
  if (caller === NO_CALLER) round.request.caller = caller;
  return round;
}

function isSame(one: RangeShape, other: RangeShape): boolean {
  return one.id === other.id && one.epoch === other.epoch;
}

interface LocalRanges<C> {
  readonly ranges: readonly Replica[];
  readonly descriptors: readonly Descriptor[];
  readonly coprocessors: readonly C[];
  readonly version: number;
}

function findRanges<C>(store: RaftStore, service: number): LocalRanges<C> {
  const ranges = [...store.replicas].filter(({ descriptor }) => descriptor?.service === service);
  ranges.sort((one, other) => compareKeys(one.heldBoundary!.start, other.heldBoundary!.start));
  const descriptors = ranges.map(({ descriptor }) => descriptor!);
  const { start, end } = wholeService(service);
  const ends = [start, ...descriptors.map(({ boundary }) => boundary.end)];
  if (ends.some((key, at) => compareKeys(key, descriptors[at]?.boundary.start ?? end) !== 0))
    return { ranges: [], descriptors: [], coprocessors: [], version: 0 };
  const coprocessors = ranges.map(({ state }) => state!.coprocessor as C);
  return { ranges, descriptors, coprocessors, version: Math.min(...descriptors.map(({ level }) => level)) };
}
