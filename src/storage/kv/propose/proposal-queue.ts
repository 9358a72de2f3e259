import { assert } from '../../../common/base/assert.js';
import { backoffMs } from '../../../common/base/backoff.js';
import { BoundedWait } from '../../../common/base/bounded-wait.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import { Fifo } from '../../../common/base/fifo.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { copyOf } from '../keys.js';
import { IN_ORDER_HEAD_BYTES, OUTCOME, type Outcome } from '../replicated/commands.js';
import type { EntryHolder, EntryMemory } from '../replicated/entry-memory.js';
import { SendWindow } from './send-window.js';

/** One batch of commands, as it is proposed. */
export interface Entry {
  readonly session: number;
  readonly sequence: number;
  /** The queue has the outcomes of all lower sequence numbers. */
  readonly lowest: number;
  readonly commands: Uint8Array;
  /** The same commands behind the space for their header. Only a first proposal has them, because a log entry never changes. */
  readonly data?: Uint8Array | undefined;
}

/** The replica to which a queue sends its entries. */
export interface ProposalTarget {
  /** Names the replica and its leader, and is empty while entries cannot be sent. */
  readonly route: string;
  /** True if entries are costly enough that commands should wait for fuller batches ({@link GATHER_IN_FLIGHT}). */
  readonly gathers: boolean;
  /** False once the range has split or merged. It then gets no new entries. */
  readonly isCurrent: boolean;
  /** True while committed entries wait for a saturated disk. */
  readonly isThrottled?: boolean;
  /** The memory for the entries. The queue must be one of its holders. */
  readonly memory: EntryMemory;
  /** Sends an entry. `ProposalQueue.outcome` may be called from within. */
  send(entry: Entry): void;
  /** Looks for another replica, because the queue makes no progress. */
  probe(): void;
}

/** Receives the results of a proposal queue's commands. The readers are valid only during the call. */
export interface ProposalQueueOwner<Call = number> {
  /**
   * Reports that the range has applied the command. `output` is the coprocessor's result. It is undefined if
   * the result was lost, and the coprocessor may then have refused the command. `caller` is `NO_CALLER` if no caller
   * waits any more.
   */
  applied(caller: number, callId: Call, command: ByteReader, output: ByteReader | undefined): void;
  /**
   * Reports that no majority committed the command in time, so its outcome is unknown. If the command is applied later
   * after all, `applied` follows. The owner returns true if the command must still be applied. Otherwise the queue
   * stops proposing it, and only an earlier proposal of it can still take effect. With 'waits' the command has not timed
   * out after all: it keeps its caller, and the owner is asked again later.
   */
  timedOut(caller: number, callId: Call, command: ByteReader): boolean | 'waits';
}

export const NO_CALLER = -1;
/** Replaces the caller of a command that has timed out and is no longer proposed. */
const WITHDRAWN = -2;
/** An empty command, which takes the place of a withdrawn command in a log entry. */
const EMPTY_COMMAND = Buffer.alloc(4);

/** The commands that go into one Raft log entry: all or some of those that one event loop turn brought. */
class Batch<Call> {
  /** The batch's position in its queue. Batches that were never proposed count too. */
  readonly number: number;
  /** The sequence number under which the batch is proposed, or 0 before its first proposal. */
  sequence = 0;
  /** The batch's commands, each prefixed with its length. */
  readonly commands: Buffer;
  /** The bytes to propose: `commands`, with each withdrawn command replaced by an empty one. */
  proposal: Buffer;
  /** The buffer in which `commands` lie, until the first proposal makes it the data of a log entry. */
  data: Buffer | undefined;
  readonly callers: number[];
  readonly callIds: readonly Call[];
  /** The monotonic time at which the batch's commands time out. */
  dueMs: number;
  /** The time of the first proposal, and the size of the batches that were then in flight, including this one. */
  sentMs = 0;
  inFlightBytes = 0;
  isTimedOut = false;
  /** True if the batch is known to be applied while an earlier one has no response yet, and then its output. */
  isApplied = false;
  output: Uint8Array | undefined;
  /** True if the range has passed the queue's epoch without applying the batch. */
  isRefused = false;

  constructor(
    number: number,
    commands: Buffer,
    callers: number[],
    callIds: readonly Call[],
    dueMs: number,
    memory: EntryMemory,
  ) {
    this.number = number;
    this.data = memory.copyOf(commands, IN_ORDER_HEAD_BYTES);
    this.commands = this.proposal = this.data.subarray(IN_ORDER_HEAD_BYTES);
    this.callers = callers;
    this.callIds = callIds;
    this.dueMs = dueMs;
  }
}

interface Waiter {
  /** The number of the last batch that must be applied before `run` is called. With Infinity, the queue must be empty. */
  readonly upTo: number;
  readonly dueMs: number;
  run(): void;
}

interface PendingCommand<Call> {
  readonly caller: number;
  readonly callId: Call;
  readonly command: Uint8Array;
}

interface Unapplied<Call> {
  /** The unapplied commands, in the order in which they were submitted. */
  readonly unapplied: readonly PendingCommand<Call>[];
  /** The monotonic time at which the oldest of the commands times out. */
  readonly dueMs: number;
  readonly waiters: readonly Waiter[];
}

/** A batch is closed once it exceeds this size. A single command may be larger. */
const BATCH_BYTES_MAX = 128 * 1024; // @tiny 128 2048
/**
 * Deferrable commands are proposed once they exceed this size, about 60 acknowledgements. A session's queue must shrink
 * as fast as its client reads.
 */
const DEFERRED_BYTES_MAX = 512;
/** The most batches that may be proposed and not yet applied. */
const IN_FLIGHT_MAX = 32; // @tiny 1 2
/** This much may be in flight however slow the range is, and is repeated as a whole. */
const IN_FLIGHT_BYTES_MIN = BATCH_BYTES_MAX;
/**
 * While this many batches are on their way, further commands are gathered until a batch is full. An
 * entry costs each replica far more than a command does, so batches must grow with the load.
 */
const GATHER_IN_FLIGHT = 2;
/** The queue applies back-pressure above this backlog, provided that the range is making progress. */
const BEHIND_BYTES = 1024 * 1024; // @tiny 512 8192
const PROGRESS_MS = 250;
/** The pause before batches are proposed again starts at the minimum and doubles with each attempt. */
const RETRY_MS_MIN = 20;
const RETRY_MS_MAX = 2_000;
const SILENCE_MS = 1_000;
/** A caller that repeats a command after its time-out does so within this time. */
const RESEND_MS = 250;
/** A queue that has waited this long for a response looks for another leader. */
const PROBE_MS = 2 * TIMINGS.raftHeartbeatMs;

/**
 * Proposes this store's commands to one range. The range applies the commands in the order of submission and exactly
 * once, despite leader changes and lost messages.
 *
 * All commands of one event loop turn become one log entry. Each entry carries the next sequence number of the queue's
 * session, and a range rejects an entry whose predecessor it has not applied (`OUTCOME.EARLY`). It is therefore always
 * safe to propose all in-flight entries again. The queue does so after a leader change, after a rejection, after a gap
 * in the responses, and after a period without progress. Results are reported in the order of submission.
 *
 * The class is pure. Call `flush` at the end of each turn, before the store takes its turn, and `tick` several times a
 * second.
 */
export class ProposalQueue<Call = number> implements EntryHolder {
  /** The id of the proposal session, which no other queue ever uses. */
  readonly session: number;
  private readonly target: ProposalTarget;
  private readonly owner: ProposalQueueOwner<Call>;
  private readonly clock: MonotonicClock;
  /** An optional command that opens each entry and sets the context for the entry's other commands. */
  prelude: Uint8Array | undefined;
  /** Caps the deadline of new batches. It is set while commands that have waited in another queue are moved here. */
  dueMs = Number.POSITIVE_INFINITY;
  /** The commands that were submitted since the last batch was closed. */
  private readonly gathered = new ByteWriter(16 * 1024);
  private callers: number[] = [];
  private callIds: Call[] = [];
  private lengthAt = 0;
  private isUrgent = false;
  private readonly waiting = new Fifo<Batch<Call>>();
  private inFlight: Batch<Call>[] = [];
  private inFlightBytes = 0;
  private readonly window = new SendWindow();
  private lastNumber = 0;
  private lastSequence = 0;
  /** The size of the batches that are not applied yet. */
  heldBytes = 0;
  private progressMs = Number.NEGATIVE_INFINITY;
  /** The time of the last progress, or at which the queue stopped being empty. */
  private waitsSinceMs = 0;
  /** The route on which the in-flight batches were last proposed. */
  private proposedRoute = '';
  private reproposeAtMs = Number.POSITIVE_INFINITY;
  private retries = 0;
  /**
   * True if the range rejected an in-flight batch. All of them are then proposed again soon, even if some make
   * progress.
   */
  private isRejected = false;
  /** True if only the last batch was repeated, so that a rejection is no reason for a pause. */
  private isProbing = false;
  /** Until this time, commands that have timed out may be on their way back. */
  private resendsUntilMs = Number.NEGATIVE_INFINITY;
  private readonly waiters = new BoundedWait<Waiter>(({ run }) => run());
  private readonly command = new ByteReader();
  private readonly output = new ByteReader();

  constructor(
    session: number,
    target: ProposalTarget,
    owner: ProposalQueueOwner<Call>,
    clock: MonotonicClock,
  ) {
    this.session = session;
    this.target = target;
    this.owner = owner;
    this.clock = clock;
  }

  /**
   * True if callers should pause because the backlog is large. It is false while the range makes no progress, so that a
   * stalled range does not block requests for other ranges.
   */
  get isBehind(): boolean {
    return this.hasBacklog && this.isProgressing;
  }

  get isProgressing(): boolean {
    return this.clock.monotonicMs() - this.progressMs < PROGRESS_MS;
  }

  /** True if the queue has waited in vain for longer than a healthy range takes. */
  get isStalled(): boolean {
    return this.heldBytes > 0 && this.clock.monotonicMs() - this.waitsSinceMs >= SILENCE_MS;
  }

  /** True if writes take long now, for whatever reason. */
  get isSlow(): boolean {
    const oldest = this.inFlight[0];
    return (
      this.hasBacklog || (oldest !== undefined && this.clock.monotonicMs() - oldest.sentMs >= PROGRESS_MS)
    );
  }

  /** True if the backlog is large, whether or not the range makes progress. Bulk imports pause on it. */
  get hasBacklog(): boolean {
    return this.heldBytes > BEHIND_BYTES;
  }

  /** True if submitted commands need another turn in order to be proposed. */
  get pending(): boolean {
    const { target, inFlight, waiting } = this;
    return this.isUrgent && !(target.gathers && inFlight.length + waiting.length >= GATHER_IN_FLIGHT);
  }

  get isEmpty(): boolean {
    return this.inFlight.length + this.waiting.length + this.callers.length === 0;
  }

  private get preludes(): number {
    return this.prelude === undefined ? 0 : 1;
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** Starts a command. The caller writes the command to the returned writer and then calls `end`. */
  begin(caller: number, callId: Call): ByteWriter {
    const { gathered, prelude } = this;
    if (prelude !== undefined && this.callers.length === 0) {
      this.callers.push(NO_CALLER);
      this.callIds.push(callId);
      gathered.blob(prelude);
    }
    this.callers.push(caller);
    this.callIds.push(callId);
    this.lengthAt = gathered.length;
    return gathered.u32(0);
  }

  /**
   * Completes a command. With `canWait`, a small command is deferred until another command or the next tick arrives.
   * It returns the command's size.
   */
  end(canWait = false): number {
    const { gathered, lengthAt } = this;
    const bytes = gathered.length - lengthAt - 4;
    gathered.bytes.writeUInt32LE(bytes, lengthAt);
    if (!canWait || gathered.length > DEFERRED_BYTES_MAX) this.isUrgent = true;
    if (gathered.length > BATCH_BYTES_MAX) this.cut();
    return bytes;
  }

  /** Stops reporting results to a caller that is gone. Its commands are still applied. */
  forget(caller: number): void {
    const forgetIn = (callers: number[]) => {
      for (let i = 0; i < callers.length; i++) if (callers[i] === caller) callers[i] = NO_CALLER;
    };
    forgetIn(this.callers);
    for (const { callers } of this.inFlight) forgetIn(callers);
    for (let i = 0; i < this.waiting.length; i++) forgetIn(this.waiting.at(i)!.callers);
  }

  /** The size of all commands that are not applied yet, including those of the current batch. */
  get unappliedBytes(): number {
    return this.heldBytes + this.gathered.length;
  }

  listBuffers(used: Set<ArrayBufferLike>): void {
    for (const { commands } of this.inFlight) used.add(commands.buffer);
    for (let i = 0; i < this.waiting.length; i++) used.add(this.waiting.at(i)!.commands.buffer);
  }

  /** Closes the current batch, which becomes one log entry. */
  cut(): void {
    const { gathered, callers, callIds } = this;
    if (callers.length === 0) return;
    const nowMs = this.clock.monotonicMs();
    const dueMs = Math.min(this.dueMs, nowMs + TIMINGS.refuseAfterMs);
    if (this.heldBytes === 0) this.waitsSinceMs = nowMs;
    this.waiting.push(
      new Batch(++this.lastNumber, gathered.view(), callers, callIds, dueMs, this.target.memory),
    );
    this.heldBytes += gathered.length;
    this.callers = [];
    this.callIds = [];
    this.isUrgent = false;
    gathered.reset();
  }

  /** Proposes the waiting batches at the end of a turn, as far as the in-flight limit allows. */
  flush(): void {
    if (this.pending) this.cut();
    const { waiting, inFlight, target } = this;
    if (waiting.length === 0 || target.route === '' || !target.isCurrent) return;
    const bytesMax = Math.max(IN_FLIGHT_BYTES_MIN, this.window.bytes);
    while (waiting.length > 0 && inFlight.length < IN_FLIGHT_MAX && this.inFlightBytes < bytesMax) {
      const batch = waiting.shift()!;
      const previous = inFlight.at(-1);
      assert((previous?.number ?? 0) < batch.number, 'batches are proposed in the order of submission');
      assert(
        previous === undefined || previous.sequence === this.lastSequence,
        'the batches in flight have consecutive sequence numbers',
      );
      batch.sequence = ++this.lastSequence;
      batch.sentMs = this.clock.monotonicMs();
      batch.inFlightBytes = this.inFlightBytes += batch.commands.length;
      inFlight.push(batch);
      this.propose(batch);
    }
  }

  private propose(batch: Batch<Call>): void {
    const { sequence, proposal: commands, data } = batch;
    batch.data = undefined;
    const { session, target, inFlight } = this;
    this.proposedRoute = target.route;
    if (this.reproposeAtMs === Number.POSITIVE_INFINITY)
      this.reproposeAtMs = this.clock.monotonicMs() + SILENCE_MS;
    target.send({ session, sequence, lowest: inFlight[0]!.sequence, commands, data });
  }

  /**
   * After a mere silence, the range may just be slow, and megabytes of copies would slow it further. Only the last batch is
   * repeated then. If an earlier batch or a response was lost, the answer to it shows the gap.
   */
  private reproposeDue(): void {
    const hasGap = this.isRejected || this.inFlight.at(-1)!.isApplied;
    this.repropose(!hasGap && this.inFlightBytes > 2 * IN_FLIGHT_BYTES_MIN);
  }

  private repropose(isProbe = false): void {
    this.isRejected = false;
    this.isProbing = isProbe;
    this.reproposeAtMs =
      this.clock.monotonicMs() + SILENCE_MS + backoffMs(RETRY_MS_MIN, RETRY_MS_MAX, this.retries);
    this.retries++;
    if (this.target.route === '') return;
    for (const batch of this.inFlight.slice(isProbe ? -1 : 0)) if (!batch.isApplied) this.propose(batch);
  }

  // -- Results -------------------------------------------------------------------------------------------------

  /** Handles the outcome that the range reports for one proposal of this queue's session. */
  outcome(sequence: number, outcome: Outcome, bytes: Uint8Array, start: number, end: number): void {
    const { inFlight } = this;
    const batch = inFlight[sequence - (inFlight[0]?.sequence ?? 0)];
    if (batch === undefined || batch.isApplied) return;
    const isDone = outcome === OUTCOME.DONE;
    batch.isApplied = isDone || outcome === OUTCOME.DONE_BEFORE || outcome === OUTCOME.FORGOTTEN;
    batch.isRefused ||= outcome === OUTCOME.WRONG_RANGE;
    if (!batch.isApplied || batch !== inFlight[0]) {
      if (isDone) batch.output = new Uint8Array(bytes.subarray(start, end));
      this.reproposeAtMs = Math.min(
        this.reproposeAtMs,
        this.clock.monotonicMs() + (this.isProbing ? 0 : backoffMs(RETRY_MS_MIN, RETRY_MS_MAX, this.retries)),
      );
      this.isRejected = true;
      return;
    }
    this.finish(isDone ? this.output.over(bytes, start, end) : undefined);
    while (inFlight[0]?.isApplied) this.finish(inFlight[0].output && this.output.over(inFlight[0].output));
    this.wakeWaiters();
  }

  private finish(output: ByteReader | undefined): void {
    const { owner, command } = this;
    const { commands, callers, callIds, sentMs, inFlightBytes } = this.inFlight.shift()!;
    const nowMs = this.clock.monotonicMs();
    this.heldBytes -= commands.length;
    this.inFlightBytes -= commands.length;
    this.assertHeldBytes();
    this.window.applied(this.proposedRoute, commands.length, inFlightBytes, nowMs - sentMs);
    this.noteProgress(nowMs);
    this.retries = 0;
    if (this.inFlight.length === 0) {
      this.reproposeAtMs = Number.POSITIVE_INFINITY;
      this.isRejected = false;
    }
    let at = 0;
    let outputAt = output?.position ?? 0;
    const outputEnd = output?.end ?? 0;
    for (let i = 0; i < callers.length; i++) {
      const length = commands.readUInt32LE(at);
      command.over(commands, at + 4, at + 4 + length);
      at += 4 + length;
      if (output !== undefined) {
        const outputLength = output.over(output.bytes, outputAt, outputEnd).u32();
        output.over(output.bytes, outputAt + 4, outputAt + 4 + outputLength);
        outputAt += 4 + outputLength;
      }
      if (i < this.preludes) continue;
      const caller = callers[i]!;
      // An empty output means that the range applied the empty placeholder, not the withdrawn command.
      if (caller === WITHDRAWN && output?.remaining === 0) continue;
      owner.applied(Math.max(caller, NO_CALLER), callIds[i]!, command, output);
    }
    assert(at === commands.length, 'a batch has one caller for each command');
    command.over(NO_BYTES);
  }

  private noteProgress(nowMs: number): void {
    this.progressMs = this.waitsSinceMs = nowMs;
    if (!this.isRejected) this.reproposeAtMs = nowMs + SILENCE_MS;
  }

  private assertHeldBytes(): void {
    const hasBatches = this.inFlight.length + this.waiting.length > 0;
    assert(hasBatches ? this.heldBytes > 0 : this.heldBytes === 0, 'a queue counts the bytes of its batches');
  }

  /** Proposes the in-flight batches again if the target has another route. Call it whenever that may be so. */
  changed(): void {
    const { route } = this.target;
    if (this.inFlight.length === 0 || route === this.proposedRoute) return;
    this.proposedRoute = route;
    this.retries = 0;
    this.repropose();
  }

  // -- Hand-over after a split or merge ------------------------------------------------------------------------

  /** True if no proposal of the queue can take effect any more, so that its commands may move to other queues. */
  get isSettled(): boolean {
    return this.inFlight[0]?.isRefused ?? true;
  }

  /** Removes and returns all unapplied commands, so that the queues of successor ranges can take them over. */
  takeUnapplied(): Unapplied<Call> {
    this.cut();
    const dueMs = this.oldestPending?.dueMs ?? Number.POSITIVE_INFINITY;
    const batches = this.inFlight.splice(0);
    this.inFlightBytes = 0;
    assert(!batches.some(({ isApplied }) => isApplied), 'no applied command moves to another queue');
    while (this.waiting.length > 0) batches.push(this.waiting.shift()!);
    const unapplied: PendingCommand<Call>[] = [];
    for (const { commands, callers, callIds } of batches) {
      const reader = new ByteReader(commands);
      for (const [i, caller] of callers.entries()) {
        const command = reader.blob();
        if (i >= this.preludes && caller !== WITHDRAWN)
          unapplied.push({ caller, callId: callIds[i]!, command: copyOf(command) });
      }
    }
    return { unapplied, dueMs, waiters: this.waiters.take() };
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  tick(): void {
    const nowMs = this.clock.monotonicMs();
    this.cut();
    // That wait is no sign of a loss, and repeated batches would only add to the work of the disk.
    if (this.inFlight.length > 0 && this.target.isThrottled) this.noteProgress(nowMs);
    if (this.heldBytes > 0 && (this.target.route === '' || nowMs - this.waitsSinceMs >= PROBE_MS))
      this.target.probe();
    if (this.inFlight.length > 0 && nowMs >= this.reproposeAtMs) this.reproposeDue();
    const first = this.oldestPending;
    // A range that works off a backlog is not given up, because the callers would only repeat their requests.
    const isWorking = nowMs - this.progressMs < TIMINGS.refuseAfterMs / 2;
    if (first !== undefined && first.dueMs <= nowMs && !isWorking) this.timeOutAll();
    this.wakeWaiters();
  }

  /** Returns the oldest batch that has not timed out. */
  private get oldestPending(): Batch<Call> | undefined {
    const { inFlight, waiting } = this;
    for (const batch of inFlight) if (!batch.isTimedOut) return batch;
    for (let i = 0; i < waiting.length; i++) if (!waiting.at(i)!.isTimedOut) return waiting.at(i);
    return undefined;
  }

  /**
   * Times out every pending batch once the oldest has waited too long. Otherwise later commands could overtake a
   * command that its caller sends again. Commands that timed out earlier and must still be applied stay at the front.
   */
  private timeOutAll(): void {
    const { inFlight, waiting, waiters } = this;
    this.resendsUntilMs = this.clock.monotonicMs() + RESEND_MS;
    for (const waiter of waiters.take()) waiters.push({ ...waiter, upTo: Number.POSITIVE_INFINITY });
    for (const batch of inFlight) if (!batch.isTimedOut) this.timeOutBatch(batch);
    // The owner may submit commands when it learns of a time-out, and those belong behind the kept ones.
    const kept: Batch<Call>[] = [];
    const count = waiting.length;
    for (let i = 0; i < count; i++) {
      const batch = waiting.at(i)!;
      const rest = batch.isTimedOut ? batch : this.timeOutBatch(batch);
      if (rest !== undefined) kept.push(rest);
    }
    for (let i = 0; i < count; i++) this.heldBytes -= waiting.shift()!.commands.length;
    for (const { commands } of kept) this.heldBytes += commands.length;
    waiting.prepend(kept);
    this.assertHeldBytes();
  }

  /**
   * Reports a time-out for each command of a batch. If the batch was never proposed, returns a new batch of the
   * commands that must still be applied.
   */
  private timeOutBatch(batch: Batch<Call>): Batch<Call> | undefined {
    const { commands, callers, callIds } = batch;
    const isProposed = batch.sequence > 0;
    const kept: Buffer[] = [];
    const keptCallers: number[] = [];
    const keptCalls: Call[] = [];
    const { preludes, owner, command } = this;
    batch.isTimedOut = true;
    batch.dueMs = this.clock.monotonicMs() + TIMINGS.refuseAfterMs;
    let at = 0;
    for (let i = 0; i < callers.length; i++) {
      const end = at + 4 + commands.readUInt32LE(at);
      const caller = callers[i]!;
      callers[i] = NO_CALLER;
      const stays =
        i < preludes ||
        (caller !== WITHDRAWN && owner.timedOut(caller, callIds[i]!, command.over(commands, at + 4, end)));
      if (stays === 'waits') {
        callers[i] = caller;
        batch.isTimedOut = false;
      }
      if (stays) {
        kept.push(commands.subarray(at, end));
        keptCallers.push(callers[i]!);
        keptCalls.push(callIds[i]!);
      } else if (isProposed) {
        kept.push(EMPTY_COMMAND);
        callers[i] = WITHDRAWN;
      }
      at = end;
    }
    if (isProposed) {
      batch.proposal = Buffer.concat(kept);
      return undefined;
    }
    if (kept.length === preludes) return undefined;
    const rest = new Batch(
      batch.number,
      Buffer.concat(kept),
      keptCallers,
      keptCalls,
      batch.dueMs,
      this.target.memory,
    );
    rest.isTimedOut = batch.isTimedOut;
    return rest;
  }

  /**
   * Calls `run` once all commands submitted so far are applied, or after `timeoutMs`. The call may be synchronous. It also
   * waits for the commands that time out and are sent again.
   */
  whenDone(run: () => void, timeoutMs: number): void {
    this.cut();
    const nowMs = this.clock.monotonicMs();
    if (this.isIdleAt(nowMs)) return run();
    const upTo = nowMs < this.resendsUntilMs ? Number.POSITIVE_INFINITY : this.lastNumber;
    this.waiters.push({ upTo, dueMs: nowMs + timeoutMs, run });
  }

  private isIdleAt(nowMs: number): boolean {
    return this.isEmpty && nowMs >= this.resendsUntilMs;
  }

  private wakeWaiters(): void {
    if (this.waiters.length === 0) return;
    const nowMs = this.clock.monotonicMs();
    const next = (this.inFlight[0] ?? this.waiting.at(0))?.number ?? this.lastNumber + 1;
    for (const { run } of this.waiters.take(({ upTo }) => upTo < next || this.isIdleAt(nowMs))) run();
    this.waiters.refuseOverdue(nowMs);
  }
}
