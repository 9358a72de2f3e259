import { assert } from '../../base/assert.js';
import { ByteReader } from '../../base/bytes.js';
import type { KvReader } from '../engine/engine.js';
import type { Coprocessor } from '../kv.js';
import type { Configuration } from '../raft/configuration.js';
import { decodeConfiguration } from '../raft/configuration-codec.js';
import { ENTRY, type Entry } from '../raft/ready.js';
import { COMMAND, type CommandHead, OUTCOME, readCommandHead } from './commands.js';
import {
  type Descriptor,
  putDescriptor,
  ROLE,
  sameConfiguration,
  wantedConfiguration,
  writeDescriptor,
} from './descriptor.js';
import { SEQUENCE_STATE, ProposalDedup } from './proposal-dedup.js';
import { SPLIT_VERSION } from './records.js';
import { applyTransition, type Surroundings } from './transitions.js';
import { NO_OUTCOME, type Turn } from './turn.js';

/**
 * What the applied entries of a range have made: its descriptor, the numbers of what was applied, and what its
 * coprocessor keeps. Two replicas that have applied the same entries hold the same bytes in the engine.
 */
export class RangeState {
  descriptor: Descriptor;
  /** Of the applied entries; what Raft goes by may be ahead. */
  configuration: Configuration;
  readonly coprocessor: Coprocessor;
  readonly sessions: ProposalDedup;
  private dirty = false;
  private readonly reader = new ByteReader();
  private readonly one = new ByteReader();
  private readonly head: CommandHead = { command: 0, epoch: 0, lowest: 0, isInOrder: false };

  constructor(descriptor: Descriptor, configuration: Configuration, coprocessor: Coprocessor) {
    this.descriptor = descriptor;
    this.configuration = configuration;
    this.coprocessor = coprocessor;
    this.sessions = new ProposalDedup(descriptor.id);
  }

  /** Builds memory from what is stored. `isReshaped`: as in `Coprocessor.reset`. */
  open(reader: KvReader, isReshaped = false): void {
    this.sessions.open(reader);
    this.coprocessor.reset(this.descriptor.boundary, reader, isReshaped);
    this.coprocessor.setLevel?.(this.descriptor.level);
  }

  change(changed: Partial<Descriptor>): void {
    this.descriptor = { ...this.descriptor, ...changed };
    this.dirty = true;
    this.coprocessor.setLevel?.(this.descriptor.level);
  }

  /** Applies the next entry. One of OUTCOME, whose bytes are appended to the turn's output; or one of the above. */
  apply(entry: Entry, turn: Turn, around: Surroundings): number {
    if (entry.kind === ENTRY.EMPTY) return NO_OUTCOME;
    if (entry.kind === ENTRY.CONFIGURATION) return this.applyConfiguration(entry);
    const { session, sequence } = entry;
    const known = this.sessions.lookup(session, sequence);
    if (known === SEQUENCE_STATE.APPLIED) return OUTCOME.DONE_BEFORE;
    if (known === SEQUENCE_STATE.FORGOTTEN) return OUTCOME.FORGOTTEN;
    const body = this.reader.over(entry.data);
    const { head } = this;
    readCommandHead(body, sequence, head);
    const { command } = head;
    // Behind whatever the lost majority's log still holds.
    if (head.epoch !== this.descriptor.epoch && command !== COMMAND.RECOVER) {
      writeDescriptor(turn.outcomes.output, this.descriptor);
      return OUTCOME.WRONG_RANGE;
    }
    let outcome: number;
    if (command === COMMAND.SERVICE) {
      if (this.descriptor.merging !== undefined) return OUTCOME.MERGING;
      if (head.isInOrder && !this.sessions.isNext(session, sequence, head.lowest)) return OUTCOME.EARLY;
      turn.touch(this.coprocessor);
      if (head.isInOrder) this.applyMany(body, turn);
      else this.coprocessor.mutate(body, turn.writer, turn.outcomes.output);
      if (this.descriptor.pristine) this.change({ pristine: false });
      outcome = OUTCOME.DONE;
    } else outcome = applyTransition(this, command, body, entry.index, turn, around);
    if (outcome === OUTCOME.DONE)
      this.sessions.mark(session, sequence, head.lowest, this.recencyOf(entry), turn.writer);
    return outcome;
  }

  /** What a range has inherited of other logs must not look newer than what it applies itself. */
  private recencyOf({ index }: Entry): number {
    return this.descriptor.level < SPLIT_VERSION ? index : Math.max(index, this.sessions.latest + 1);
  }

  /** Commands as blobs; what each says is a blob as well. An empty one was withdrawn. */
  private applyMany(body: ByteReader, { writer, outcomes }: Turn): void {
    const { output } = outcomes;
    const { one } = this;
    while (body.remaining > 0) {
      const length = body.u32();
      const end = body.position + length;
      const at = output.length;
      output.u32(0);
      if (length > 0) this.coprocessor.mutate(one.over(body.bytes, body.position, end), writer, output);
      output.bytes.writeUInt32LE(output.length - at - 4, at);
      body.position = end;
    }
  }

  /** The final configuration makes the members what they were wanted to be. */
  private applyConfiguration(entry: Entry): number {
    const configuration = decodeConfiguration(entry.data);
    assert(configuration !== undefined, 'what is committed was made by one of us');
    this.configuration = configuration;
    const { descriptor } = this;
    if (!descriptor.changing || !sameConfiguration(configuration, wantedConfiguration(descriptor)))
      return NO_OUTCOME;
    const members = descriptor.members.filter(({ role }) => role !== ROLE.LEAVING);
    this.change({ members, changing: false, membersAt: entry.index });
    return NO_OUTCOME;
  }

  /** Behind the last entry of a transaction. */
  finish(turn: Turn): void {
    this.sessions.finish(turn.writer);
    if (!this.dirty) return;
    this.dirty = false;
    putDescriptor(turn.writer, this.descriptor);
  }
}
