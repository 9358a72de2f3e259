import { ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import { Fifo } from '../../base/fifo.js';
import { NOBODY } from '../raft/configuration.js';
import { OUTCOME } from '../replicated/commands.js';
import { SEQUENCE_STATE, type ProposalDedup } from '../replicated/proposal-dedup.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';

/** Who gave a lane its commands. The readers are valid during the call. */
export interface ProposalQueueOwner<Call = number> {
  /**
   * The range has done it, and so has the replica here. `output` is what the coprocessor said; undefined if that was lost:
   * what was refused is then not known to be done. `asker` is -1 where nobody waits any more.
   */
  applied(asker: number, callId: Call, command: ByteReader, output: ByteReader | undefined): void;
  /**
   * No majority has taken it in time: it is not known to be done. If it is done all the same, `applied` follows. True: it has
   * to be, whoever waits. Otherwise it is not proposed any more: what comes of it, if anything, comes of what was.
   */
  timedOut(asker: number, callId: Call, command: ByteReader): boolean;
}

export const NOBODY_ASKS = -1;
/** Nobody asks any more, and it is not proposed any more. */
const WITHDRAWN = -2;
/** Stands in an entry for a command that is withdrawn. */
const NOTHING = Buffer.alloc(4);

/** The commands of a turn, or a part of them: one entry. */
class Batch<Call> {
  /** Counts those of the lane, also the ones that were never proposed. */
  readonly number: number;
  /** Under which it is proposed; 0 until then. */
  sequence = 0;
  /** Each a blob. */
  readonly commands: Buffer;
  /** The same without what is withdrawn. */
  proposal: Buffer;
  readonly askers: number[];
  readonly callIds: readonly Call[];
  /** Their askers are told then. */
  readonly dueMs: number;
  isLate = false;

  constructor(number: number, commands: Buffer, askers: number[], callIds: readonly Call[], dueMs: number) {
    this.number = number;
    this.commands = this.proposal = commands;
    this.askers = askers;
    this.callIds = callIds;
    this.dueMs = dueMs;
  }
}

interface Patience {
  /** The last batch that it waits for. */
  readonly upTo: number;
  readonly dueMs: number;
  run(): void;
}

interface Left<Call> {
  readonly asker: number;
  readonly callId: Call;
  readonly command: Uint8Array;
}

interface Legacy<Call> {
  /** In their order. */
  readonly left: readonly Left<Call>[];
  /** When they would have been refused. */
  readonly dueMs: number;
  readonly patient: readonly Patience[];
}

/** What has no majority, or no range yet, is refused after so long. */
const WITHHELD_MS = 10_000;
/** A batch is one entry; one command may be larger. */
const BATCH_BYTES_MAX = 128 * 1024;
/** Of what can wait. Acknowledgements of some sixty messages: a queue has to shrink as fast as its client reads. */
const PATIENT_BYTES_MAX = 512;
/** Batches that are proposed and not applied. */
const UNDER_WAY_MAX = 32;
/** Everything that waits. What comes beyond is refused at once. */
const HELD_BYTES_MAX = 64 * 1024 * 1024;
/** With so much waiting, in a range that does go on, no more should be brought. */
const BEHIND_BYTES = 1024 * 1024;
const PROGRESS_MS = 250;
/** Proposed anew if nothing was applied for so long, and later after twice as long each time. */
const REPEAT_MS_MIN = 20;
const REPEAT_MS_MAX = 2_000;
const SILENCE_MS = 1_000;

/**
 * Commands of this store to a range of which it has a replica: they are done in the order in which they
 * were given, each once, whoever leads the range and whatever is lost on the way.
 *
 * All that a turn brings is one entry. The replica here passes it on to the leader, and tells what became of it when it
 * applies it itself, so whoever hears that something is done can read it here. Each entry has the next number of this
 * lane's session, and a range applies none whose predecessor it has not applied (`OUTCOME.EARLY`): so all that are under
 * way may be proposed anew at any time, as they are when the leader changes, when one is refused, and after a silence.
 *
 * Pure: `flush` is to be called at the end of each turn, before that of the store; `tick` some times a second.
 */
export class ProposalQueue<Call = number> {
  /** Names this lane and no other ever. */
  readonly session: number;
  private readonly store: RaftStore;
  private readonly find: () => Replica | undefined;
  private readonly owner: ProposalQueueOwner<Call>;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  /** Begins each entry: what the commands in it count on. */
  prelude: Uint8Array | undefined;
  /** What is given now is refused by then at the latest: it has waited elsewhere. */
  dueMs = Number.POSITIVE_INFINITY;
  /** Of this turn. */
  private readonly gathered = new ByteWriter(16 * 1024);
  private askers: number[] = [];
  private callIds: Call[] = [];
  private lengthAt = 0;
  private isUrgent = false;
  private readonly waiting = new Fifo<Batch<Call>>();
  private underWay: Batch<Call>[] = [];
  private lastNumber = 0;
  private lastSequence = 0;
  private heldBytes = 0;
  private progressMs = Number.NEGATIVE_INFINITY;
  /** Under which leader and epoch they were proposed last. */
  private askedLeader = NOBODY;
  private askedTerm = 0;
  private repeatMs = Number.POSITIVE_INFINITY;
  private pauseMs = REPEAT_MS_MIN;
  /** One of those under way was refused: all are proposed anew soon, whatever else is done by then. */
  private isRefused = false;
  private patient: Patience[] = [];
  private readonly command = new ByteReader();
  private readonly output = new ByteReader();

  constructor(
    session: number,
    store: RaftStore,
    find: () => Replica | undefined,
    owner: ProposalQueueOwner<Call>,
    clock: Pick<Clock, 'monotonicMs'>,
  ) {
    this.session = session;
    this.store = store;
    this.find = find;
    this.owner = owner;
    this.clock = clock;
  }

  /** The replica here, once it has all that there was when it came. */
  get range(): Replica | undefined {
    const replica = this.find();
    return replica?.state === undefined ? undefined : replica;
  }

  /** Whoever brings commands should stop for a while. Not so when nothing is done: others want to be served. */
  get isBehind(): boolean {
    return this.holdsMuch && this.clock.monotonicMs() - this.progressMs < PROGRESS_MS;
  }

  /** For whoever can wait until all that is done. */
  get holdsMuch(): boolean {
    return this.heldBytes > BEHIND_BYTES;
  }

  /** A turn is wanted for what is gathered. */
  get pending(): boolean {
    return this.isUrgent;
  }

  get isEmpty(): boolean {
    return this.underWay.length + this.waiting.length + this.askers.length === 0;
  }

  /** So much waits that nothing more is taken. */
  get isFull(): boolean {
    return this.heldBytes > HELD_BYTES_MAX;
  }

  private get preludes(): number {
    return this.prelude === undefined ? 0 : 1;
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** Starts a command; whoever calls appends it and calls `end`. */
  begin(asker: number, callId: Call): ByteWriter {
    const { gathered, prelude } = this;
    if (prelude !== undefined && this.askers.length === 0) {
      this.askers.push(NOBODY_ASKS);
      this.callIds.push(callId);
      gathered.blob(prelude);
    }
    this.askers.push(asker);
    this.callIds.push(callId);
    this.lengthAt = gathered.length;
    return gathered.u32(0);
  }

  /** `canWait`: the next turn that brings something else will do, or the next tick, as long as it is little. */
  end(canWait = false): void {
    const { gathered, lengthAt } = this;
    gathered.bytes.writeUInt32LE(gathered.length - lengthAt - 4, lengthAt);
    if (!canWait || gathered.length > PATIENT_BYTES_MAX) this.isUrgent = true;
    if (gathered.length > BATCH_BYTES_MAX) this.cut();
  }

  /** Whoever asked from there is gone. */
  forget(asker: number): void {
    const forgetIn = (askers: number[]) => {
      for (let i = 0; i < askers.length; i++) if (askers[i] === asker) askers[i] = NOBODY_ASKS;
    };
    forgetIn(this.askers);
    for (const { askers } of this.underWay) forgetIn(askers);
    for (let i = 0; i < this.waiting.length; i++) forgetIn(this.waiting.at(i)!.askers);
  }

  /** What is gathered becomes an entry. */
  cut(): void {
    const { gathered, askers, callIds } = this;
    if (askers.length === 0) return;
    const dueMs = Math.min(this.dueMs, this.clock.monotonicMs() + WITHHELD_MS);
    this.waiting.push(new Batch(++this.lastNumber, gathered.copy(), askers, callIds, dueMs));
    this.heldBytes += gathered.length;
    this.askers = [];
    this.callIds = [];
    this.isUrgent = false;
    gathered.reset();
  }

  /** The turn has brought all that it will. */
  flush(): void {
    if (this.isUrgent) this.cut();
    const { waiting, underWay } = this;
    if (waiting.length === 0 || !this.isLed) return;
    while (waiting.length > 0 && underWay.length < UNDER_WAY_MAX) {
      const batch = waiting.shift()!;
      batch.sequence = ++this.lastSequence;
      underWay.push(batch);
      this.propose(batch);
    }
  }

  /** Somebody can be asked. */
  private get isLed(): boolean {
    const { range } = this;
    return range !== undefined && range.raft.leader !== NOBODY;
  }

  private propose({ sequence, proposal }: Batch<Call>): void {
    const { range, session, store, underWay } = this;
    range!.proposeInOrder(session, sequence, underWay[0]!.sequence, range!.descriptor!.epoch, proposal);
    this.askedLeader = range!.raft.leader;
    this.askedTerm = range!.raft.term;
    if (this.repeatMs === Number.POSITIVE_INFINITY) this.repeatMs = this.clock.monotonicMs() + SILENCE_MS;
    store.touch(range!);
  }

  private repeat(): void {
    this.isRefused = false;
    this.repeatMs = this.clock.monotonicMs() + SILENCE_MS + this.pauseMs;
    this.pauseMs = Math.min(this.pauseMs * 2, REPEAT_MS_MAX);
    if (this.isLed) for (const batch of this.underWay) this.propose(batch);
  }

  // -- What becomes of them ------------------------------------------------------------------------------------

  /** Of a proposal of this session. */
  outcome(sequence: number, outcome: number, bytes: Uint8Array, start: number, end: number): void {
    const [first] = this.underWay;
    if (first === undefined || sequence < first.sequence) return;
    const isDone = outcome === OUTCOME.DONE;
    if (!isDone && outcome !== OUTCOME.DONE_BEFORE && outcome !== OUTCOME.FORGOTTEN) {
      this.repeatMs = Math.min(this.repeatMs, this.clock.monotonicMs() + this.pauseMs);
      this.isRefused = true;
      return;
    }
    // What is done has all before it done, though their outcomes were lost with a state that was received.
    this.finishBelow(sequence);
    if (this.underWay[0]?.sequence === sequence)
      this.finish(isDone ? this.output.over(bytes, start, end) : undefined);
    this.settlePatient();
  }

  private finishBelow(sequence: number): void {
    while (this.underWay.length > 0 && this.underWay[0]!.sequence < sequence) this.finish(undefined);
  }

  private finish(output: ByteReader | undefined): void {
    const { owner, command } = this;
    const { commands, askers, callIds } = this.underWay.shift()!;
    this.heldBytes -= commands.length;
    this.progressMs = this.clock.monotonicMs();
    this.pauseMs = REPEAT_MS_MIN;
    if (this.underWay.length === 0) {
      this.repeatMs = Number.POSITIVE_INFINITY;
      this.isRefused = false;
    } else if (!this.isRefused) this.repeatMs = this.progressMs + SILENCE_MS;
    let at = 0;
    let outputAt = output?.position ?? 0;
    const outputEnd = output?.end ?? 0;
    for (let i = 0; i < askers.length; i++) {
      const length = commands.readUInt32LE(at);
      command.over(commands, at + 4, at + 4 + length);
      at += 4 + length;
      if (output !== undefined) {
        const said = output.over(output.bytes, outputAt, outputEnd).u32();
        output.over(output.bytes, outputAt + 4, outputAt + 4 + said);
        outputAt += 4 + said;
      }
      if (i < this.preludes) continue;
      const asker = askers[i]!;
      // Where nothing was said nothing was done.
      if (asker === WITHDRAWN && output?.remaining === 0) continue;
      owner.applied(Math.max(asker, NOBODY_ASKS), callIds[i]!, command, output);
    }
  }

  /** Some range has changed: its leader, its replica here. */
  changed(): void {
    const { raft } = this.range ?? {};
    if (raft === undefined || raft.leader === NOBODY || this.underWay.length === 0) return;
    if (raft.leader !== this.askedLeader || raft.term !== this.askedTerm) this.repeat();
  }

  // -- The end -------------------------------------------------------------------------------------------------

  /** The range applies nothing more of this lane. `sessions`: of a range that has come out of it, which knows what it has. */
  conclude(sessions: ProposalDedup): void {
    const { underWay, session } = this;
    const undone = underWay.find(({ sequence }) => sessions.lookup(session, sequence) === SEQUENCE_STATE.NEW);
    this.finishBelow(undone?.sequence ?? Number.POSITIVE_INFINITY);
  }

  /** What is left to others then. */
  legacy(): Legacy<Call> {
    this.cut();
    const dueMs = this.firstInTime?.dueMs ?? Number.POSITIVE_INFINITY;
    const batches = this.underWay.splice(0);
    while (this.waiting.length > 0) batches.push(this.waiting.shift()!);
    const left: Left<Call>[] = [];
    for (const { commands, askers, callIds } of batches) {
      const reader = new ByteReader(commands);
      for (const [i, asker] of askers.entries()) {
        const command = reader.blob();
        if (i >= this.preludes && asker !== WITHDRAWN) left.push({ asker, callId: callIds[i]!, command });
      }
    }
    return { left, dueMs, patient: this.patient };
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  tick(): void {
    const nowMs = this.clock.monotonicMs();
    this.cut();
    if (this.underWay.length > 0 && nowMs >= this.repeatMs) this.repeat();
    const first = this.firstInTime;
    if (first !== undefined && first.dueMs <= nowMs) this.refuse();
    this.settlePatient();
  }

  /** The first that is not refused. */
  private get firstInTime(): Batch<Call> | undefined {
    const { underWay, waiting } = this;
    for (const batch of underWay) if (!batch.isLate) return batch;
    for (let i = 0; i < waiting.length; i++) if (!waiting.at(i)!.isLate) return waiting.at(i);
    return undefined;
  }

  /**
   * With the first that has waited for too long go all behind it: whoever sends that again would find it overtaken by them.
   * What was refused before, and has to be done, stands in front.
   */
  private refuse(): void {
    const { underWay, waiting } = this;
    for (const batch of underWay) if (!batch.isLate) this.tellLate(batch);
    for (let left = waiting.length; left > 0; left--) {
      const batch = waiting.shift()!;
      this.heldBytes -= batch.commands.length;
      const kept = batch.isLate ? batch : this.tellLate(batch);
      if (kept === undefined) continue;
      this.heldBytes += kept.commands.length;
      waiting.push(kept);
    }
  }

  /** Gives what has to be done all the same, if that was not proposed yet. */
  private tellLate(batch: Batch<Call>): Batch<Call> | undefined {
    const { commands, askers, callIds } = batch;
    const isProposed = batch.sequence > 0;
    const kept: Buffer[] = [];
    const calls: Call[] = [];
    const { preludes } = this;
    batch.isLate = true;
    let at = 0;
    for (let i = 0; i < askers.length; i++) {
      const end = at + 4 + commands.readUInt32LE(at);
      const asker = askers[i]!;
      askers[i] = NOBODY_ASKS;
      if (i < preludes || this.owner.timedOut(asker, callIds[i]!, this.command.over(commands, at + 4, end))) {
        kept.push(commands.subarray(at, end));
        calls.push(callIds[i]!);
      } else if (isProposed) {
        kept.push(NOTHING);
        askers[i] = WITHDRAWN;
      }
      at = end;
    }
    if (isProposed) {
      batch.proposal = Buffer.concat(kept);
      return undefined;
    }
    if (kept.length === preludes) return undefined;
    const nobody = kept.map(() => NOBODY_ASKS);
    const rest = new Batch(batch.number, Buffer.concat(kept), nobody, calls, batch.dueMs);
    rest.isLate = true;
    return rest;
  }

  /** Calls it when all that is here now is done, or after `timeoutMs`; maybe at once. */
  whenDone(run: () => void, timeoutMs: number): void {
    this.cut();
    if (this.underWay.length + this.waiting.length === 0) return run();
    this.patient.push({ upTo: this.lastNumber, dueMs: this.clock.monotonicMs() + timeoutMs, run });
  }

  private settlePatient(): void {
    if (this.patient.length === 0) return;
    const nowMs = this.clock.monotonicMs();
    const next = (this.underWay[0] ?? this.waiting.at(0))?.number ?? this.lastNumber + 1;
    const { patient } = this;
    this.patient = [];
    for (const one of patient) {
      if (one.upTo < next || one.dueMs <= nowMs) one.run();
      else this.patient.push(one);
    }
  }
}
