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
import { NOBODY_ASKS, ProposalQueue, type ProposalQueueOwner } from './proposal-queue.js';

export interface RangeProposerOwner extends ProposalQueueOwner {
  /** There are several ranges, or others than when the command was given: it has to be passed on, or asked. */
  route(rangeRequest: RangeRequest): void;
}

/** A command on its way to the ranges that it concerns. */
export class RangeRequest {
  asker: number;
  readonly callId: number;
  readonly command: Uint8Array;
  readonly canWait: boolean;
  /** What its owner has said to its being late; undefined while it is not. */
  isOwed: boolean | undefined;
  /** Called once, when it is finished or late. */
  onEnd: (() => void) | undefined;

  constructor(asker: number, callId: number, command: Uint8Array, canWait = false) {
    this.asker = asker;
    this.callId = callId;
    this.command = command;
    this.canWait = canWait;
  }

  end(): void {
    this.onEnd?.();
    this.onEnd = undefined;
  }
}

/** Writes what a range with the boundary `range` is asked about the keys of `scope`. Called again when ranges change. */
export type CommandEncoder = (writer: ByteWriter, scope: Boundary, range: Boundary) => unknown;
/** What ranges have said; undefined for each whose words were lost. */
export type Outputs = readonly (Uint8Array | undefined)[];

/** One question to the ranges of some keys. */
interface Round {
  readonly rangeRequest: RangeRequest;
  readonly write: CommandEncoder;
  readonly done: ((outputs: Outputs) => void) | undefined;
  readonly outputs: (Uint8Array | undefined)[];
  open: number;
}

/** What one range has of it. */
interface Piece {
  readonly round: Round;
  readonly scope: Boundary;
}

type Call = number | Piece;
type Shape = Pick<Descriptor, 'id' | 'epoch' | 'boundary'>;

interface Way extends Shape {
  readonly lane: ProposalQueue<Call>;
}

/**
 * Commands of this store to a service of whose ranges it has all replicas: those about one key are done in the order in which
 * they were given, each once, however ranges divide and merge. While there is one range they go straight into its lane.
 *
 * A lane is for one range at one epoch. When the replicas here show other ranges for its keys, nothing more of it can be
 * applied anywhere, and they know how much was: divisions and merges hand that down (replicated/proposal-dedup.ts). The rest goes into the lanes
 * of the new ranges, in its order and before anything else, each piece for no other keys than it was meant for.
 *
 * Nothing new is proposed while a range is missing here. Pure, and driven as a lane is.
 */
export class RangeProposer<Of extends Coprocessor = Coprocessor> {
  /** Names this life of the store and no other ever. */
  readonly incarnation: number;
  private readonly store: RaftStore;
  private readonly service: number;
  private readonly owner: RangeProposerOwner;
  private readonly prelude: Uint8Array | undefined;
  /** In the order of their keys, and together for all. */
  private ways: readonly Way[];
  private found: Found<Of> | undefined;
  private isChanged = true;
  private readonly begun = { asker: 0, callId: 0, command: new ByteWriter(1024) };

  /** `prelude`: as that of a lane. */
  constructor(store: RaftStore, service: number, owner: RangeProposerOwner, prelude?: Uint8Array) {
    this.incarnation = randomU53(store.env.random) || 1;
    this.store = store;
    this.service = service;
    this.owner = owner;
    this.prelude = prelude;
    this.ways = [this.wayTo({ id: 0, epoch: 0, boundary: wholeService(service) })];
  }

  // -- Ranges --------------------------------------------------------------------------------------------------

  private get here(): Found<Of> {
    return (this.found ??= findRanges(this.store, this.service));
  }

  /** The replicas here in the order of their keys; none unless they are all. */
  get ranges(): readonly Replica[] {
    return this.here.ranges;
  }

  /** Of these. */
  get coprocessors(): readonly Of[] {
    return this.here.coprocessors;
  }

  holderOf(key: Uint8Array): Of | undefined {
    const { descriptors, coprocessors } = this.here;
    return coprocessors[descriptors.findIndex(({ boundary }) => contains(boundary, key))];
  }

  get isWhole(): boolean {
    return this.ranges.length > 0;
  }

  get isLed(): boolean {
    return this.isWhole && this.ranges.every(({ leaderStore }) => leaderStore !== 0);
  }

  get leadsFirst(): boolean {
    return this.ranges[0]?.isLeader === true;
  }

  /** That all can follow. */
  get level(): number {
    return this.here.level;
  }

  /** Some range has changed: its leader, its boundary, its replica here. */
  changed(): void {
    this.found = undefined;
    this.isChanged = true;
    for (const { lane } of this.ways) lane.changed();
  }

  private wayTo({ id, epoch, boundary }: Shape): Way {
    const { store } = this;
    const find = () => {
      const replica = store.replica(id);
      return replica?.descriptor?.epoch === epoch ? replica : undefined;
    };
    const lane = new ProposalQueue<Call>(
      randomU53(store.env.random) || 1,
      store,
      find,
      this.teller,
      store.env.clock,
    );
    lane.prelude = this.prelude;
    return { id, epoch, boundary, lane };
  }

  /** Makes the lanes those of the ranges that there are now. */
  private follow(): void {
    this.isChanged = false;
    const { ranges, descriptors } = this.here;
    const former = this.ways;
    const ended = former.filter(way => !descriptors.some(range => isSame(range, way)));
    if (ranges.length === 0 || ended.length === 0) return;
    for (const { lane, boundary } of ended)
      lane.conclude(ranges.find(range => overlap(range.heldBoundary!, boundary))!.state!.sessions);
    const legacies = ended.map(({ lane }) => lane.legacy());
    this.ways = descriptors.map(range => former.find(way => isSame(range, way)) ?? this.wayTo(range));
    const begun = this.ways.filter(way => !former.includes(way));
    for (const { lane } of begun) lane.dueMs = Math.min(...legacies.map(({ dueMs }) => dueMs));
    for (const { asker, callId, command } of legacies.flatMap(({ left }) => left))
      if (typeof callId === 'number') this.owner.route(new RangeRequest(asker, callId, command));
      else this.hand(take(callId, asker), callId.scope);
    for (const { lane } of begun) {
      lane.cut();
      lane.dueMs = Number.POSITIVE_INFINITY;
    }
    const nowMs = this.store.env.clock.monotonicMs();
    for (const { run, dueMs } of legacies.flatMap(({ patient }) => patient))
      this.whenDone(run, dueMs - nowMs);
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** As `ProposalQueue.begin`. */
  begin(asker: number, callId: number): ByteWriter {
    const { ways, begun } = this;
    if (ways.length === 1) return ways[0]!.lane.begin(asker, callId);
    begun.asker = asker;
    begun.callId = callId;
    return begun.command.reset();
  }

  end(canWait = false): void {
    const { ways, begun } = this;
    if (ways.length === 1) ways[0]!.lane.end(canWait);
    else this.owner.route(new RangeRequest(begun.asker, begun.callId, begun.command.copy(), canWait));
  }

  /** A command that nobody waits for, to the range with `key`. */
  order(key: Uint8Array, command: Uint8Array): void {
    this.ask(new RangeRequest(NOBODY_ASKS, 0, command), onlyKey(key), writer => writer.raw(command));
  }

  /** How many ranges would be asked about these keys. */
  countIn(span: Boundary): number {
    let count = 0;
    for (const { boundary } of this.ways) if (overlap(boundary, span)) count++;
    return count;
  }

  /** The command is one for the range with `key`, as it is or as `write` has it. It is routed again if that range changes. */
  pass(
    { asker, callId, command, canWait }: RangeRequest,
    key: Uint8Array,
    write?: (writer: ByteWriter) => unknown,
  ): void {
    const { lane } = this.ways.find(({ boundary }) => contains(boundary, key))!;
    const writer = lane.begin(asker, callId);
    if (write === undefined) writer.raw(command);
    else write(writer);
    lane.end(canWait);
  }

  /** Asks all ranges about their part of `span`; `done` asks on, or calls {@link finish}. What was refused goes no further. */
  ask(
    rangeRequest: RangeRequest,
    span: Boundary,
    write: CommandEncoder,
    done?: (outputs: Outputs) => void,
  ): void {
    this.hand({ rangeRequest, write, done, outputs: [], open: 0 }, span);
  }

  private hand(round: Round, span: Boundary): void {
    const { asker, canWait, isOwed } = round.rangeRequest;
    for (const { boundary, lane } of this.ways) {
      if (!overlap(boundary, span)) continue;
      round.open++;
      if (isOwed === false) continue;
      const scope = intersection(boundary, span);
      round.write(lane.begin(asker, { round, scope }), scope, boundary);
      lane.end(canWait);
    }
  }

  /** Its owner is told as if one range had said `output`. */
  finish(rangeRequest: RangeRequest, output: Uint8Array | undefined): void {
    rangeRequest.end();
    this.owner.applied(
      rangeRequest.asker,
      rangeRequest.callId,
      new ByteReader(rangeRequest.command),
      output && new ByteReader(output),
    );
  }

  private readonly teller: ProposalQueueOwner<Call> = {
    applied: (asker, call, command, output) => {
      if (typeof call === 'number') return this.owner.applied(asker, call, command, output);
      const round = take(call, asker);
      round.outputs.push(output && copyOf(output.bytes, output.position, output.end));
      if (round.open === 0) round.done?.(round.outputs);
    },
    timedOut: (asker, call, command) => {
      if (typeof call === 'number') return this.owner.timedOut(asker, call, command);
      const { rangeRequest } = call.round;
      rangeRequest.isOwed ??= this.owner.late(
        asker,
        rangeRequest.callId,
        new ByteReader(rangeRequest.command),
      );
      rangeRequest.asker = NOBODY_ASKS;
      rangeRequest.end();
      return rangeRequest.isOwed;
    },
  };

  // -- As of a lane --------------------------------------------------------------------------------------------

  proposalQueueOf(session: number): Pick<ProposalQueue, 'outcome'> | undefined {
    for (const { lane } of this.ways) if (lane.session === session) return lane;
    return undefined;
  }

  get isBehind(): boolean {
    return this.ways.some(({ lane }) => lane.isBehind);
  }

  get holdsMuch(): boolean {
    return this.ways.some(({ lane }) => lane.holdsMuch);
  }

  get isFull(): boolean {
    return this.ways.some(({ lane }) => lane.isFull);
  }

  get isEmpty(): boolean {
    return this.ways.every(({ lane }) => lane.isEmpty);
  }

  get pending(): boolean {
    return (this.isChanged && !this.store.isCommitting) || this.ways.some(({ lane }) => lane.pending);
  }

  flush(): void {
    if (this.isChanged && !this.store.isCommitting) this.follow();
    for (const { lane } of this.ways)
      if (this.isWhole) lane.flush();
      else lane.cut();
  }

  tick(): void {
    for (const { lane } of this.ways) lane.tick();
  }

  forget(asker: number): void {
    for (const { lane } of this.ways) lane.forget(asker);
  }

  whenDone(run: () => void, timeoutMs: number): void {
    let waits = this.ways.length;
    const one = () => {
      if (--waits === 0) run();
    };
    for (const { lane } of this.ways) lane.whenDone(one, timeoutMs);
  }
}

/** The piece has left its lane, which knows whether its asker is still there. */
function take({ round }: Piece, asker: number): Round {
  round.open--;
  if (asker === NOBODY_ASKS) round.rangeRequest.asker = asker;
  return round;
}

function isSame(one: Shape, other: Shape): boolean {
  return one.id === other.id && one.epoch === other.epoch;
}

interface Found<Of> {
  readonly ranges: readonly Replica[];
  readonly descriptors: readonly Descriptor[];
  readonly coprocessors: readonly Of[];
  readonly level: number;
}

function findRanges<Of>(store: RaftStore, service: number): Found<Of> {
  const ranges = [...store.replicas].filter(({ descriptor }) => descriptor?.service === service);
  ranges.sort((one, other) => compareKeys(one.heldBoundary!.start, other.heldBoundary!.start));
  const descriptors = ranges.map(({ descriptor }) => descriptor!);
  const { start, end } = wholeService(service);
  const ends = [start, ...descriptors.map(({ boundary }) => boundary.end)];
  if (ends.some((key, at) => compareKeys(key, descriptors[at]?.boundary.start ?? end) !== 0))
    return { ranges: [], descriptors: [], coprocessors: [], level: 0 };
  const coprocessors = ranges.map(({ state }) => state!.coprocessor as Of);
  return { ranges, descriptors, coprocessors, level: Math.min(...descriptors.map(({ level }) => level)) };
}
