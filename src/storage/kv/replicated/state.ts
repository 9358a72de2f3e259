import { assert } from '../../../common/base/assert.js';
import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../engine/engine.js';
import type { Coprocessor } from '../kv.js';
import { earlyRulesOf } from '../migrate/old-rules.js';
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
import { ProposalDedup, SEQUENCE_STATE } from './proposal-dedup.js';
import { applyTransition, type TransitionHost } from './transitions.js';
import { type ApplyResult, NO_OUTCOME, type Turn } from './turn.js';

/**
 * A range's state machine: its descriptor, its deduplication table, and its coprocessor. Two replicas that have applied
 * the same entries hold the same bytes in the engine.
 */
export class RangeState {
  descriptor: Descriptor;
  /** The configuration as of the last applied entry. Raft may already use a newer one. */
  configuration: Configuration;
  readonly coprocessor: Coprocessor;
  readonly sessions: ProposalDedup;
  /** The coprocessor commands that were applied since the state was opened, and the time that all entries took. */
  commands = 0;
  applyMs = 0;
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

  /** Rebuilds the in-memory state from the engine. `isReshaped` is as in `Coprocessor.reset`. */
  open(reader: KvReader, isReshaped = false): void {
    this.sessions.earlyRules = earlyRulesOf(this.descriptor.version);
    this.sessions.open(reader);
    this.coprocessor.reset(this.descriptor.boundary, reader, isReshaped);
    this.coprocessor.setVersion?.(this.descriptor.version);
  }

  change(changed: Partial<Descriptor>): void {
    this.descriptor = { ...this.descriptor, ...changed };
    this.dirty = true;
    this.sessions.earlyRules = earlyRulesOf(this.descriptor.version);
    this.coprocessor.setVersion?.(this.descriptor.version);
  }

  /** Returns false if an entry holds only commands that the coprocessor may lose in a power cut. */
  needsFlush({ kind, data, sequence }: Entry): boolean {
    if (kind === ENTRY.EMPTY || kind === ENTRY.CONFIGURATION) return true;
    const { head, one, coprocessor } = this;
    const body = this.reader.over(data);
    readCommandHead(body, sequence, head);
    if (head.command !== COMMAND.SERVICE || !head.isInOrder) return true;
    while (body.remaining > 0) {
      one.over(data, body.skip(body.u32()), body.position);
      if (one.remaining === 0 || coprocessor.needsFlush?.(one) !== false) return true;
    }
    return false;
  }

  /** Applies the next entry and appends its output to the turn's. */
  apply(entry: Entry, turn: Turn, host: TransitionHost): ApplyResult {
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
    // RECOVER applies at any epoch, because it follows whatever entries the lost majority left in the log.
    if (head.epoch !== this.descriptor.epoch && command !== COMMAND.RECOVER) {
      writeDescriptor(turn.outcomes.output, this.descriptor);
      return OUTCOME.WRONG_RANGE;
    }
    let outcome: ApplyResult;
    if (command === COMMAND.SERVICE) {
      if (this.descriptor.merging !== undefined) return OUTCOME.MERGING;
      if (head.isInOrder && !this.sessions.isNext(session, sequence, head.lowest)) return OUTCOME.EARLY;
      turn.touch(this.coprocessor);
      if (head.isInOrder) this.applyMany(body, turn);
      else this.mutate(body, turn.writer, turn.outcomes.output);
      if (this.descriptor.isEmpty) this.change({ isEmpty: false });
      outcome = OUTCOME.DONE;
    } else outcome = applyTransition(this, command, body, entry.index, turn, host);
    if (outcome === OUTCOME.DONE)
      this.sessions.mark(session, sequence, head.lowest, entry.index, turn.writer);
    return outcome;
  }

  /** Applies a batch of length-prefixed commands and prefixes each output likewise. An empty command was withdrawn. */
  private applyMany(body: ByteReader, { writer, outcomes }: Turn): void {
    const { output } = outcomes;
    const { one } = this;
    while (body.remaining > 0) {
      const length = body.u32();
      const end = body.position + length;
      const at = output.length;
      output.u32(0);
      if (length > 0) this.mutate(one.over(body.bytes, body.position, end), writer, output);
      output.bytes.writeUInt32LE(output.length - at - 4, at);
      body.position = end;
    }
  }

  private mutate(command: ByteReader, writer: KvWriter, output: ByteWriter): void {
    this.commands++;
    this.coprocessor.mutate(command, writer, output);
  }

  /** Applies a configuration entry. The one that matches the desired members completes the membership change. */
  private applyConfiguration(entry: Entry): ApplyResult {
    const configuration = decodeConfiguration(entry.data);
    assert(configuration !== undefined, 'a committed configuration is well-formed');
    this.configuration = configuration;
    const { descriptor } = this;
    if (!descriptor.changing || !sameConfiguration(configuration, wantedConfiguration(descriptor)))
      return NO_OUTCOME;
    const members = descriptor.members.filter(({ role }) => role !== ROLE.LEAVING);
    this.change({ members, changing: false, membersAt: entry.index });
    return NO_OUTCOME;
  }

  /** Writes the changed sessions and descriptor. It is called after the last entry of a transaction. */
  finish(turn: Turn): void {
    this.sessions.finish(turn.writer);
    if (!this.dirty) return;
    this.dirty = false;
    putDescriptor(turn.writer, this.descriptor);
  }
}
