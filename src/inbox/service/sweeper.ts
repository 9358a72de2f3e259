import { type ByteReader, type ByteWriter, ByteReader as Reader } from '../../base/bytes.js';
import { TIMINGS } from '../../base/timings.js';
import { OP, STATUS } from '../../contract/contract.js';
import type { FrameBatch } from '../../kv/coprocessor/frame-batch.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { SPLIT_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import { INBOX_COMMAND } from '../state/commands.js';
import { KIND } from '../state/keys.js';
import { numberOfWill } from '../state/lifecycle.js';
import type { RangeMeta } from '../state/range-meta.js';
import { REKEYED_MAX } from '../state/rekey.js';
import { type FiredWill, nameOf, type Sessions } from '../state/sessions.js';
import type { TenantState } from '../state/tenant-state.js';

/** Proposes a command for whose result no caller waits. */
export type Submit = (write: (command: ByteWriter) => void) => void;

const TENANTS_PER_TICK = 512;
const DUE_PER_TICK = 1000;
const DUE_PER_COMMAND = 20;
const REKEYS_PER_TICK = 16;
/** Each kind of deadline entry, with the command that handles it when it is due. */
const DEADLINE_COMMANDS = [
  [KIND.EXPIRY, INBOX_COMMAND.EXPIRE],
  [KIND.WILL_DUE, INBOX_COMMAND.WILLS_DUE],
  [KIND.GARBAGE, INBOX_COMMAND.COLLECT],
] as const;
/** A will that could not be published is retried after this many ticks. */
const RETRY_TICKS = 1;
/** The most wills that mqtt threads may be publishing at once. */
const IN_FLIGHT_MAX = 256;
/** The highest call id, after which the ids wrap around to 1. */
const CALL_ID_MAX = 0xffff_ffff;

/** A request to publish a will, from the store of a node that has no mqtt threads. */
interface Requester {
  readonly peer: number;
  readonly callId: number;
}

/** An INBOX_WILL request that an mqtt thread has not answered yet. */
interface Call {
  readonly peer: number;
  /** The will, if this store is publishing it as the leader. It is undefined if another store sent the request. */
  readonly will?: FiredWill & { readonly number: number };
  readonly requester?: Requester;
}

/**
 * Runs the inbox's background work on the leader of the first range, about once a second. It expires sessions, deletes
 * their entries, and has an mqtt thread publish their wills, on the same node if possible. Receivers drop a will that a
 * previous leader has already published (contract/will.ts), but shared groups of clean sessions cannot. For their sake
 * a new leader gives its predecessor time to report the wills that it has published.
 */
export class Sweeper {
  private readonly mqttPeers: readonly number[];
  private readonly submit: Submit;
  private readonly calls = new Map<number, Call>();
  private lastCallId: number;
  private lastPeer = 0;
  /** The wills that were handed to a thread, by {@link idOf}, each with the tick from which it may be retried. */
  private readonly retryTicks = new Map<string, number>();
  /** The position of the round-robin iteration over the tenants. */
  private round: Iterator<TenantState> | undefined;
  private ticks = 0;
  private term = 0;
  private mayPublishMs = 0;
  private readonly reader = new Reader();

  /**
   * `seed` must differ for each incarnation of this thread, so that a reply to an earlier incarnation matches no new
   * call.
   */
  constructor(mqttPeers: readonly number[], seed: number, submit: Submit) {
    this.mqttPeers = mqttPeers;
    this.submit = submit;
    this.lastCallId = seed;
  }

  tick(sessions: Sessions, first: RangeMeta, nowMs: number): void {
    this.ticks++;
    let work = 0;
    let rekeys = first.version < SPLIT_VERSION ? 0 : REKEYS_PER_TICK;
    for (
      let left = Math.min(TENANTS_PER_TICK, sessions.tenantStates.size);
      left > 0 && work < DUE_PER_TICK;
      left--
    ) {
      const { tenant, deadlines, byInstance } = this.nextOf(sessions);
      const isMovedOut = first.placements.isMovedOut(tenant);
      for (const [kind, command] of DEADLINE_COMMANDS) {
        if (isMovedOut && kind !== KIND.GARBAGE) continue;
        const due = deadlines.get(kind)?.due(nowMs, DUE_PER_TICK) ?? [];
        this.proposeDue(command, tenant, due, nowMs);
        work += due.length;
      }
      for (let rest = isMovedOut ? 0 : byInstance; rest > 0 && rekeys > 0; rest -= REKEYED_MAX, rekeys--)
        this.submit(writer => writer.u8(INBOX_COMMAND.REKEY).text(tenant));
    }
  }

  private nextOf(sessions: Sessions): TenantState {
    const next = this.round?.next();
    if (next?.done === false) return next.value;
    this.round = sessions.tenantStates.values();
    return this.nextOf(sessions);
  }

  private proposeDue(command: number, tenant: string, due: readonly Uint8Array[], nowMs: number): void {
    for (let i = 0; i < due.length; i += DUE_PER_COMMAND) {
      const batch = due.slice(i, i + DUE_PER_COMMAND);
      this.submit(writer => {
        writer.u8(command);
        if (command !== INBOX_COMMAND.COLLECT) writer.u53(nowMs);
        writer.u32(batch.length);
        for (const key of batch) writer.text(tenant).blob(key);
      });
    }
  }

  // -- Wills ---------------------------------------------------------------------------------------------------

  /** Returns true if this store leads the range and its wait as a new leader is over. Call it in every turn. */
  mayPublish({ isLeader, raft }: Replica, nowMs: () => number): boolean {
    if (isLeader && raft.term !== this.term) {
      const { voters, learners } = raft.configuration;
      this.term = raft.term;
      this.mayPublishMs = voters.length + learners.length > 1 ? nowMs() + TIMINGS.newLeaderPauseMs : 0;
    }
    if (this.mayPublishMs > 0 && nowMs() >= this.mayPublishMs) this.mayPublishMs = 0;
    return isLeader && this.mayPublishMs === 0;
  }

  /** Asks mqtt threads to publish the wills that have fired. */
  publish(sessions: Sessions, reader: KvReader, out: FrameBatch): void {
    for (const wills of sessions.firedWills.values())
      for (const will of wills.values()) {
        if (this.calls.size >= IN_FLIGHT_MAX || this.mqttPeers.length === 0) return;
        if ((this.retryTicks.get(idOf(will)) ?? 0) <= this.ticks)
          this.publishOne(will, sessions, reader, out);
      }
  }

  /** Sends a will to the next mqtt thread in turn. If that thread is being replaced, `peerLost` reports the loss. */
  private publishOne(will: FiredWill, { keys }: Sessions, reader: KvReader, out: FrameBatch): void {
    const { tenant } = will;
    const stored = reader.get(keys.ofInstance(will, KIND.FIRED_WILL));
    if (stored === undefined) return;
    this.retryTicks.set(idOf(will), Number.POSITIVE_INFINITY);
    const value = this.reader.over(stored);
    value.text();
    const call = { will: { ...will, number: numberOfWill(stored) } };
    this.begin(call, out).text(tenant).raw(value.bytes, value.position, value.end);
    out.end();
  }

  private begin(call: Omit<Call, 'peer'>, out: FrameBatch): ByteWriter {
    this.lastPeer = (this.lastPeer + 1) % this.mqttPeers.length;
    this.lastCallId = (this.lastCallId % CALL_ID_MAX) + 1;
    const peer = this.mqttPeers[this.lastPeer]!;
    this.calls.set(this.lastCallId, { ...call, peer });
    return out.begin(peer, OP.INBOX_WILL, this.lastCallId);
  }

  /** Has an mqtt thread publish a will for another store, which retries if the request fails. */
  publishFor(requester: Requester, body: ByteReader, out: FrameBatch): void {
    if (this.calls.size >= IN_FLIGHT_MAX || this.mqttPeers.length === 0) return refuse(requester, out);
    this.begin({ requester }, out).raw(body.bytes, body.position, body.end);
    out.end();
  }

  /** Handles the reply to an INBOX_WILL request. `body` is positioned at the status. */
  answered(peer: number, callId: number, body: ByteReader, out: FrameBatch): void {
    const call = this.calls.get(callId);
    if (call?.peer !== peer) return;
    this.calls.delete(callId);
    const status = body.u8();
    const { requester, will } = call;
    if (requester !== undefined) return out.reply(requester.peer, requester.callId, Uint8Array.of(status));
    const { tenant, clientId, instance, number } = will!;
    // FULL counts as published: a receiver whose queue is full misses the will, and the will is not retried.
    if (status === STATUS.OK || status === STATUS.FULL)
      this.submit(writer =>
        writer.u8(INBOX_COMMAND.WILL_DONE).text(tenant).text(clientId).u53(instance).u53(number),
      );
    else this.retryTicks.set(idOf(will!), this.ticks + RETRY_TICKS);
  }

  /** Forgets a will once its WILL_DONE command has been applied. */
  willDone(will: Omit<FiredWill, 'isByClient'>): void {
    this.retryTicks.delete(idOf(will));
  }

  peerLost(peer: number, out: FrameBatch): void {
    for (const [callId, { peer: asked, will, requester }] of this.calls) {
      if (asked !== peer) continue;
      this.calls.delete(callId);
      if (will !== undefined) this.retryTicks.delete(idOf(will));
      else refuse(requester!, out);
    }
  }
}

function idOf({ tenant, clientId, instance }: Omit<FiredWill, 'isByClient'>): string {
  return `${instance} ${nameOf(tenant, clientId)}`;
}

function refuse({ peer, callId }: Requester, out: FrameBatch): void {
  out.reply(peer, callId, Uint8Array.of(STATUS.UNAVAILABLE));
}
