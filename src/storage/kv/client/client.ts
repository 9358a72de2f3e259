/**
 * The client for single commands and queries from a main thread, such as those of the operator's records and map. Use it
 * through `KvAccess` (store/relay/access.ts). It does not order concurrent calls. A service in a store thread uses
 * kv/propose/range-proposer.ts instead. Both apply a command at most once, so add no third client.
 */

import { backoffMs } from '../../../common/base/backoff.js';
import type { MonotonicClock, Random } from '../../../common/base/env.js';
import { OUTCOME, type Outcome } from '../replicated/commands.js';
import type { RangeCache, RangeLocation } from './range-cache.js';

export const CALL_KIND = {
  /** A command, which is applied at most once however often it is sent. */
  MUTATE: 0,
  /** A linearizable query, which sees every write that completed before it was made. */
  QUERY: 1,
} as const;
export type CallKind = (typeof CALL_KIND)[keyof typeof CALL_KIND];

/** One attempt of a call, as it is sent to a store. */
export interface Attempt {
  readonly range: number;
  readonly epoch: number;
  readonly callKind: CallKind;
  readonly session: number;
  /** The sequence number, which a call keeps for as long as one of its attempts may have been applied. */
  readonly sequence: number;
  /** The session's lowest sequence number whose call has not ended. It is at most `sequence`. */
  readonly lowest: number;
  readonly body: Uint8Array;
}

/** Carries attempts to stores. Answers and losses are reported later, never from within `send`. */
export interface ClientWire {
  /** Sends an attempt. It returns false, and sends nothing, if the store is unreachable or has too many attempts. */
  send(store: number, attempt: Attempt): boolean;
}

/** Receives a call's result. Exactly one method is called, once, and never from within `KvClient.call`. */
export interface CallSink {
  /**
   * The call succeeded. `output` is the coprocessor's, or undefined if an earlier attempt was applied and its output
   * lost.
   */
  done(output: Uint8Array | undefined): void;
  /** The call had no effect and never will. */
  notDone(reason: NotDone): void;
  /** The command may have been applied, or may still be applied. A query never ends this way. */
  unknown(): void;
}

/** `refused` means that the range rejected the call, and `deadline` that no store accepted it in time. */
export type NotDone = 'refused' | 'deadline';

export interface ClientLimits {
  /** The maximum number of calls in flight. Further calls are rejected. */
  readonly callsMax: number;
  readonly retryMinMs: number;
  readonly retryMaxMs: number;
}

export const CLIENT_LIMITS: ClientLimits = { callsMax: 16_384, retryMinMs: 5, retryMaxMs: 500 };

interface Call {
  sequence: number;
  readonly key: Uint8Array;
  readonly callKind: CallKind;
  readonly body: Uint8Array;
  readonly deadlineMs: number;
  readonly sink: CallSink;
  /** The store whose response is awaited, or 0 if no attempt is in flight. */
  requested: number;
  /** The store that was tried last, or 0 if no location was known so far. */
  tried: number;
  /** The earliest time for the next attempt. */
  dueMs: number;
  tries: number;
  /** True if an attempt was sent and may have been applied. */
  isUncertain: boolean;
}

/**
 * Sends one caller's commands and queries to the range that holds their key. It follows redirections and retries until
 * the deadline, and ends each call as done, not done or unknown.
 *
 * Ranges remember the sequence numbers that they applied, also across splits and merges, so a command that may have
 * been applied is resent under the same number. Each attempt also tells the range which numbers it can forget. A
 * command that was certainly not applied gets a new number, because an old one would fall ever further behind until the
 * range had forgotten it. A call ends as `notDone` only if every attempt was definitely rejected.
 *
 * The class is pure, and is driven by `tick` and by the responses. The wire batches the attempts for each store.
 */
export class KvClient {
  private readonly session: number;
  private readonly ranges: RangeCache;
  private readonly wire: ClientWire;
  private readonly clock: MonotonicClock;
  private readonly random: Random;
  private readonly limits: ClientLimits;
  private readonly calls = new Map<number, Call>();
  private lastSequence = 0;
  /** No call in flight has a lower sequence number than this. */
  private lowest = 1;
  private wakeMs = Number.POSITIVE_INFINITY;

  /** `session` is a number from 1 to 2^53 - 1 that identifies this caller and is never used by another. */
  constructor(
    session: number,
    ranges: RangeCache,
    wire: ClientWire,
    env: { readonly clock: MonotonicClock; readonly random: Random },
    limits: ClientLimits = CLIENT_LIMITS,
  ) {
    this.session = session;
    this.ranges = ranges;
    this.wire = wire;
    this.clock = env.clock;
    this.random = env.random;
    this.limits = limits;
  }

  /** The number of calls in flight. */
  get size(): number {
    return this.calls.size;
  }

  /** The next time at which {@link tick} has work. */
  get nextDeadlineMs(): number {
    return this.wakeMs;
  }

  /**
   * Starts a call, without copying `key` or `body`. If too many are in flight, it returns false and never calls `sink`.
   */
  call(callKind: CallKind, key: Uint8Array, body: Uint8Array, deadlineMs: number, sink: CallSink): boolean {
    if (this.calls.size >= this.limits.callsMax) return false;
    const sequence = ++this.lastSequence;
    const dueMs = this.clock.monotonicMs();
    // Keep this a single object literal: spreads would slow down every call.
    const call: Call = {
      sequence,
      key,
      callKind,
      body,
      deadlineMs,
      sink,
      requested: 0,
      tried: 0,
      dueMs,
      tries: 0,
      isUncertain: false,
    };
    this.calls.set(sequence, call);
    this.attempt(call);
    this.wakeMs = Math.min(this.wakeMs, deadlineMs, call.requested === 0 ? call.dueMs : deadlineMs);
    return true;
  }

  /** Handles a store's response. `outcome` is one of OUTCOME, and `locations` are corrections for the range cache. */
  onResponse(
    store: number,
    sequence: number,
    outcome: Outcome,
    output: Uint8Array,
    locations: readonly RangeLocation[] = [],
  ): void {
    for (const location of locations) this.ranges.correct(location);
    const call = this.calls.get(sequence);
    // A rejection of an abandoned attempt says nothing about later attempts, but a success always counts.
    const isCurrent = call?.requested === store;
    if (call === undefined || (!isCurrent && outcome !== OUTCOME.DONE && outcome !== OUTCOME.DONE_BEFORE))
      return;
    call.requested = 0;
    switch (outcome) {
      case OUTCOME.DONE:
        this.end(call);
        call.sink.done(output);
        return;
      case OUTCOME.DONE_BEFORE:
        this.end(call);
        call.sink.done(undefined);
        return;
      case OUTCOME.REFUSED:
        this.giveUp(call, 'refused');
        return;
      case OUTCOME.UNKNOWN:
        call.isUncertain = true;
        this.retry(call);
        return;
      case OUTCOME.FORGOTTEN:
        // The range has forgotten the sequence number, so no retry can reveal the outcome.
        call.isUncertain = true;
        this.giveUp(call, 'deadline');
        return;
      default:
        this.retry(call);
        return;
    }
  }

  /** Retries the calls that await a response from `store`, after the stream to it has broken. */
  lost(store: number, mayHaveArrived: (sequence: number) => boolean): void {
    for (const call of this.calls.values()) {
      if (call.requested !== store) continue;
      call.requested = 0;
      if (mayHaveArrived(call.sequence)) call.isUncertain = true;
      this.retry(call);
    }
  }

  /** Retries at once the calls that were waiting for a location, or whose range now has a different leader. */
  rangesChanged(): void {
    const nowMs = this.clock.monotonicMs();
    for (const call of this.calls.values()) {
      if (call.requested !== 0) continue;
      const leader = this.ranges.find(call.key)?.leader ?? 0;
      if (call.tried !== 0 && (leader === 0 || leader === call.tried)) continue;
      call.dueMs = nowMs;
      this.wakeMs = nowMs;
    }
  }

  tick(): void {
    const nowMs = this.clock.monotonicMs();
    if (nowMs < this.wakeMs) return;
    let wakeMs = Number.POSITIVE_INFINITY;
    for (const call of this.calls.values()) {
      if (nowMs >= call.deadlineMs) {
        if (call.requested !== 0) call.isUncertain = true;
        this.giveUp(call, 'deadline');
        continue;
      }
      if (call.requested === 0 && nowMs >= call.dueMs) this.attempt(call);
      wakeMs = Math.min(wakeMs, call.deadlineMs, call.requested === 0 ? call.dueMs : call.deadlineMs);
    }
    this.wakeMs = wakeMs;
  }

  /** Ends all calls in flight and sends no further attempts. */
  close(): void {
    for (const call of this.calls.values()) {
      if (call.requested !== 0) call.isUncertain = true;
      this.giveUp(call, 'deadline');
    }
    this.wakeMs = Number.POSITIVE_INFINITY;
  }

  private attempt(call: Call): void {
    const location = this.ranges.find(call.key);
    // If no leader is known, try the members in turn, because one of them may know it.
    const store =
      location === undefined ? 0 : location.leader || location.stores[call.tries % location.stores.length]!;
    if (location !== undefined && store !== 0) {
      if (call.tries > 0 && !call.isUncertain) this.renumber(call);
      const { range, epoch } = location;
      const { callKind, sequence, body } = call;
      while (!this.calls.has(this.lowest)) this.lowest++;
      const { session, lowest } = this;
      call.requested = store;
      call.tried = store;
      if (this.wire.send(store, { range, epoch, callKind, session, sequence, lowest, body })) return;
      call.requested = 0;
    }
    this.retry(call);
  }

  private renumber(call: Call): void {
    this.calls.delete(call.sequence);
    call.sequence = ++this.lastSequence;
    this.calls.set(call.sequence, call);
  }

  /** Schedules a retry with exponential back-off and jitter. The first retry follows almost at once. */
  private retry(call: Call): void {
    const { retryMinMs, retryMaxMs } = this.limits;
    const waitMs = backoffMs(retryMinMs, retryMaxMs, call.tries++);
    call.dueMs = this.clock.monotonicMs() + waitMs * (0.5 + this.random.u32() / 0x2_0000_0000);
    this.wakeMs = Math.min(this.wakeMs, call.dueMs);
  }

  private giveUp(call: Call, reason: NotDone): void {
    this.end(call);
    if (call.isUncertain && call.callKind === CALL_KIND.MUTATE) call.sink.unknown();
    else call.sink.notDone(reason);
  }

  private end(call: Call): void {
    this.calls.delete(call.sequence);
  }
}
