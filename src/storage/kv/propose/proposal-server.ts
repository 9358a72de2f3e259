import { type ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { Boundary } from '../kv.js';
import { OUTCOME, type Outcome } from '../replicated/commands.js';
import { SEQUENCE_STATE } from '../replicated/proposal-dedup.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';
import { GATEWAY_MESSAGE, type GatewayWire, readSpan, writeSpan } from './gateway-wire.js';
import { KeptOutputs } from './kept-outputs.js';
import type { Entry, ProposalQueue } from './proposal-queue.js';
import type { RangeDirectory } from './range-directory.js';

/** The range to which the entries of a proposal queue are sent. */
export interface Address {
  /** The epoch and the boundary for which the entries were made. */
  readonly epoch: number;
  readonly boundary: Boundary;
  /** The range that is asked. It is the queue's own, or one that has inherited keys from it. */
  readonly range: number;
  /** The epoch from which on `range` knows which of the queue's entries were applied. */
  readonly rangeEpoch: number;
}

/** A store that waits for the outcomes of one of its proposal queues. */
interface Gateway {
  readonly store: number;
  readonly boundary: Boundary;
  readonly requestedMs: number;
}

type LocalQueues = (session: number) => Pick<ProposalQueue, 'outcome'> | undefined;

/**
 * Carries the entries of proposal queues to the serving replica, and their outcomes back. It serves this store's queues
 * and those of other stores alike, except that a follower forwards only its own store's entries to the leader.
 *
 * A replica first consults its deduplication table. It answers a repeated entry with the kept output, and an entry of a
 * past epoch that was never applied with WRONG_RANGE. That outcome is final: a split or merge hands the table on, and
 * no range applies an entry of an earlier epoch. DONE_BEFORE means that even the leader does not have the output.
 */
export class ProposalServer {
  private readonly store: RaftStore;
  private readonly directory: RangeDirectory;
  private readonly localQueueOf: LocalQueues;
  private readonly wire: GatewayWire | undefined;
  private readonly kept = new KeptOutputs();
  private readonly gateways = new Map<number, Gateway>();

  constructor(store: RaftStore, directory: RangeDirectory, localQueueOf: LocalQueues, wire?: GatewayWire) {
    this.store = store;
    this.directory = directory;
    this.localQueueOf = localQueueOf;
    this.wire = wire;
    wire?.on(GATEWAY_MESSAGE.PROPOSE, (from, body) =>
      store.pacer.defer(body.remaining, () => this.receive(from, body)),
    );
    wire?.on(GATEWAY_MESSAGE.OUTCOME, (_, body) =>
      localQueueOf(body.u53())?.outcome(
        body.u53(),
        body.u8() as Outcome,
        body.bytes,
        body.position,
        body.end,
      ),
    );
  }

  /** Sends an entry of a local queue to the store `to`. The outcome may be reported from within the call. */
  send(to: number, address: Address, entry: Entry): void {
    if (to === this.store.id) return this.serve(address, entry, true);
    const { epoch, boundary, range, rangeEpoch } = address;
    const { session, sequence, lowest, commands } = entry;
    const writer = writeSpan(this.wire!.begin().u53(epoch), boundary).u53(range).u53(rangeEpoch);
    writer.u53(session).u53(sequence).u53(lowest).raw(commands);
    this.wire!.send(to, GATEWAY_MESSAGE.PROPOSE);
  }

  isThrottled(range: number): boolean {
    return this.store.replica(range)?.isThrottled === true;
  }

  private receive(from: number, body: ByteReader): void {
    const address = {
      epoch: body.u53(),
      boundary: readSpan(body),
      range: body.u53(),
      rangeEpoch: body.u53(),
    };
    const [session, sequence, lowest] = [body.u53(), body.u53(), body.u53()];
    this.gateways.set(session, { store: from, boundary: address.boundary, requestedMs: this.nowMs });
    this.serve(address, { session, sequence, lowest, commands: body.raw(body.remaining) }, false);
  }

  private serve(address: Address, entry: Entry, isOwn: boolean): void {
    const { store } = this;
    const { session, sequence, lowest, commands } = entry;
    const replica = store.replica(address.range);
    const state = replica?.state;
    if (replica === undefined || state === undefined || state.descriptor.epoch < address.rangeEpoch)
      return this.respond(session, sequence, OUTCOME.NOT_LEADER);
    // The state of a transaction that is not durable yet proves nothing.
    const isDurable = !store.isCommitting;
    if (isDurable && state.sessions.lookup(session, sequence) !== SEQUENCE_STATE.NEW) {
      const leader = replica.leaderStore;
      if (this.repeat(replica, session, sequence)) return;
      if (isOwn && leader !== 0) this.send(leader, address, entry);
      else this.respond(session, sequence, OUTCOME.NOT_LEADER);
    } else if (isDurable && state.descriptor.epoch > address.epoch)
      this.respond(session, sequence, OUTCOME.WRONG_RANGE);
    else if (!isOwn && !replica.isLeader) this.respond(session, sequence, OUTCOME.NOT_LEADER);
    else {
      replica.proposeInOrder(session, sequence, lowest, address.epoch, commands, entry.data);
      store.touch(replica);
    }
  }

  /** Answers an entry that was applied before. It returns false if the leader may know more than this replica. */
  private repeat(replica: Replica | undefined, session: number, sequence: number): boolean {
    const output = this.kept.get(session, sequence);
    if (output !== undefined) this.respond(session, sequence, OUTCOME.DONE, output);
    else if (this.wire !== undefined && replica?.isLeader === false) return false;
    else this.respond(session, sequence, OUTCOME.DONE_BEFORE);
    return true;
  }

  /** Handles an outcome that the store reports for any session. */
  outcome(range: number, session: number, sequence: number, outcome: Outcome, output: Uint8Array): void {
    const replica = this.store.replica(range);
    if (outcome === OUTCOME.DONE) {
      const isOfService = replica === undefined || this.directory.replicas.includes(replica);
      if (this.wire !== undefined && isOfService && this.localQueueOf(session) === undefined)
        this.kept.keep(session, sequence, replica?.state?.sessions.floorOf(session) ?? 0, output, this.nowMs);
      this.respond(session, sequence, outcome, output);
    } else if (outcome !== OUTCOME.DONE_BEFORE || !this.repeat(replica, session, sequence))
      // The queue asks again, and `serve` then finds out what is final.
      this.respond(session, sequence, outcome === OUTCOME.EARLY ? outcome : OUTCOME.UNKNOWN);
  }

  private respond(session: number, sequence: number, outcome: Outcome, output: Uint8Array = NO_BYTES): void {
    const gateway = this.gateways.get(session);
    if (gateway === undefined)
      return this.localQueueOf(session)?.outcome(sequence, outcome, output, 0, output.length);
    if (outcome !== OUTCOME.DONE && outcome !== OUTCOME.EARLY)
      this.directory.tell(gateway.store, gateway.boundary);
    this.wire!.begin().u53(session).u53(sequence).u8(outcome).raw(output);
    this.wire!.send(gateway.store, GATEWAY_MESSAGE.OUTCOME);
    // A replica that no longer leads would otherwise answer every entry that it applies.
    if (outcome === OUTCOME.NOT_LEADER) this.gateways.delete(session);
  }

  private get nowMs(): number {
    return this.store.env.clock.monotonicMs();
  }

  tick(): void {
    const { nowMs } = this;
    this.kept.expire(nowMs);
    for (const [session, { requestedMs }] of this.gateways)
      if (nowMs - requestedMs > TIMINGS.refuseAfterMs) this.gateways.delete(session);
  }
}
