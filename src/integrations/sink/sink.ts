/**
 * A sink is a bridge to Kafka, PostgreSQL or an HTTP server. It writes the messages of its own session in batches.
 *
 * | file | contents |
 * | --- | --- |
 * | sink.ts, batch-limits.ts | form the batches |
 * | outcome.ts, failures.ts | the responses of a target, and what follows a batch that it has not stored |
 * | holdings.ts, room.ts | count the messages in memory, in all and for each tenant, and bound them |
 * | forecast.ts | the response of `shoalmq explain` for a sink |
 * | triage.ts, rejection-time.ts | hold back the topic of a failing record, and decide whether that is given up |
 * | sink-dates.ts | gives a repeated record the same timestamp, also after a step of the clock |
 * | io/sink-bridge.ts | connects a sink to its session, its target and its dead letters |
 * | io/tenant-sessions.ts | the sessions of a sink for all tenants |
 * | io/sink-thread.ts, io/targets.ts | the two sides of the thread that runs the libraries |
 * | io/target.ts, io/kafka-target.ts, io/postgres-target.ts, io/http-target.ts | one connection of a sink |
 * | io/kafka-batch.ts, io/postgres-arrays.ts, io/http-body.ts | the formats of their batches |
 * | sparkplug-stage.ts, io/sparkplug-input.ts, io/sparkplug-decoder.ts | decode Sparkplug B before the sink gets it |
 * | io/checkpoints.ts, io/certificates.ts | the stored births of such a sink, and those from before its start |
 * | io/postgres-metrics.ts | its rows |
 *
 * Sinks are configured under `bridges`, and ops/bridges/runner.ts runs both kinds.
 *
 * Invariants
 * - A message is acknowledged only after the target has stored it, or its dead letter is kept. A reconnect, a restart
 *   and a move to another node therefore repeat messages, and lose none. The exception is a message that the target has
 *   called bad and whose dead letter has no room, which is dropped and counted.
 * - The target gets one batch at a time, and a failed one is repeated before any later message, so the order holds. The
 *   next batch is encoded meanwhile.
 * - A target that rejects a batch gets smaller ones, until it rejects a single record. triage.ts then holds back that
 *   record's topic. Other topics overtake it, which is the only exception to the order.
 * - Memory is bounded. Stored messages stay in their queue while the sink is full, and others are dropped and counted.
 * - In a sink for all tenants, a tenant takes no more of that memory than it leaves free, and a reserve is kept for
 *   the tenants that have no message in it. Beyond four batches, the memory comes from the thread's ledger.
 */

import { tenantOfBridge } from '../../broker/config/bridge-tenants.js';
import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { Publication } from '../../broker/mqtt/message/publication.js';
import type { MemoryAccount } from '../../broker/mqtt/thread/memory-ledger.js';
import type { ClusterEnv } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import { NUMBER_BITS } from '../../common/base/uuid.js';
import type { Forecast } from '../../common/clients/clients.js';
import {
  type BridgeDrop,
  type BridgeStatus,
  NO_LOCAL_SESSION,
  noFlowCounts,
  type Skipped,
  shownUrl,
} from '../../common/contract/bridges.js';
import { NOT_STORED, SKIP_REASON } from '../connector/connector.js';
import type { IfNoRoom, LetterResult } from '../connector/letter-writer.js';
import { Reporter } from '../connector/reporter.js';
import { encodeBatch, type Numbered, type RecordId } from '../connector/sink-record.js';
import { type Attempted, Failures } from './failures.js';
import { forecastOf } from './forecast.js';
import { type Holding, Holdings } from './holdings.js';
import type { Outcome } from './outcome.js';
import { Room } from './room.js';
import { type SavedDates, SinkDates } from './sink-dates.js';

export interface Write {
  readonly url: string;
  /** An empty batch only checks the target. */
  readonly batch: Uint8Array;
  /** The timestamp of each record, as a date. The batch has cluster times, from which the ids follow. */
  readonly timestamps: readonly number[];
  /** The tenant of each record. It is undefined unless the sink is for all tenants. */
  readonly tenants?: readonly string[] | undefined;
  /** The JSON that replaces the payload of each record. It is undefined unless the sink decodes. */
  readonly json?: readonly (string | undefined)[] | undefined;
  /** True if the batch before is still under way. This one is then written only if that one is stored. */
  readonly isPipelined: boolean;
  /** True after a pause, when the URL or the files with the secrets may have changed. */
  readonly reconnects: boolean;
}

export interface SinkMessage {
  readonly publication: Publication;
  /** The sequence number in the session's queue, or `NOT_STORED`. */
  readonly seq: number;
  readonly id?: RecordId | undefined;
  /** Only the messages of a sink for all tenants have one. */
  readonly tenant?: string | undefined;
  /** The decoded payload. A dead letter and the record's id keep to the original. */
  readonly json?: string | undefined;
  acknowledge(): void;
}

export interface SinkOptions {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly env: ClusterEnv;
  readonly savedDates: SavedDates;
  /** The memory that the sinks of this thread share. */
  readonly memory: MemoryAccount;
  /** Calls `done` once, in a later turn. The outcomes come in the order of the batches. */
  write(write: Write, done: (outcome: Outcome) => void): void;
  deadLetter(
    publication: Publication,
    reason: string,
    done: (result: LetterResult) => void,
    numbered: Numbered & Pick<SinkMessage, 'tenant'>,
    ifNoRoom: IfNoRoom,
  ): void;
  /** Asks for a call of `flush` at the end of the turn. */
  flushSoon(): void;
  onStateChanged(): void;
}

interface Item extends Numbered, Attempted {
  readonly message: SinkMessage;
  /** The tenant's part of the sink's holdings, if the message has a tenant. */
  readonly part: Holding | undefined;
  /** The connection of the local session through which a stored message came. */
  readonly connection: number;
  /** Undefined until the message is first written. */
  timestamp: number | undefined;
  /** An operator can skip a message while it is being written, so it may end twice. */
  isDone: boolean;
}

/** A sink is behind if its oldest message has waited this much longer than `lingerMs`. */
const BEHIND_MS = 10_000;

export class Sink {
  private readonly options: SinkOptions;
  private readonly settings: BridgeSettings;
  private readonly reporter: Reporter;
  private readonly counts = noFlowCounts();
  private readonly waiting = new Fifo<Item>();
  private readonly holdings: Holdings;
  private readonly room: Room;
  /** The batches that were passed to `write` and have no outcome, at most two. */
  private readonly underWay: Item[][] = [];
  private readonly failures: Failures<Item>;
  /** Undefined unless the sink is durable. */
  private readonly dates: SinkDates | undefined;
  /** True while the sink that this one replaces may still write. */
  private isHeld = false;
  private subscribedAtMs: number | undefined;
  /** The messages that stay if their dead letters turn out to have no room. Nothing is written meanwhile. */
  private readonly leaving = new Map<Item, (result: Skipped['result']) => void>();
  /** The time at which the target began with the oldest batch under way. */
  private startedMs = 0;
  private lingerMs: number;
  private lingerDueMs = 0;
  private checkDueMs = 0;
  private lastNumber: number;
  /** Undefined until the local session has first connected or failed. A sink that is not durable needs none. */
  private local: { readonly isReady: boolean; readonly problem?: string | undefined } | undefined;

  constructor(options: SinkOptions) {
    const { name, settings, env, memory, onStateChanged } = options;
    this.options = options;
    this.settings = settings;
    this.holdings = new Holdings(memory, tenantOfBridge(settings));
    this.room = new Room(settings, this.holdings, memory);
    this.reporter = new Reporter(name, env, () => this.url, onStateChanged);
    this.failures = new Failures({
      name,
      settings,
      env,
      waiting: this.waiting,
      isCurrent: item => this.isCurrent(item),
      giveUp: (item, reason, ifNoRoom, onGone) => {
        if (ifNoRoom === 'return')
          return this.tryLetter(item, reason, result => result === 'kept' && onGone());
        onGone();
        this.keepLetter(item, reason, ifNoRoom);
      },
      onChanged: () => this.report(),
    });
    this.dates = settings.durable ? new SinkDates(env.clock, options.savedDates) : undefined;
    this.lingerMs = settings.lingerMs;
    this.local = settings.durable ? undefined : { isReady: true };
    // Each thread begins elsewhere in the upper half of the numbers.
    this.lastNumber = 2 ** (NUMBER_BITS - 1) + env.random.u32() * 2 ** (NUMBER_BITS - 34);
  }

  get status(): BridgeStatus {
    const { settings, counts, subscribedAtMs, oldestAgeMs, rejectionLagMs } = this;
    const status = {
      ...this.reporter.status,
      tenant: tenantOfBridge(settings),
      in: noFlowCounts(),
      out: counts,
      oldestAgeMs,
      rejectionLagMs,
      stuck: this.failures.stuck,
    };
    return settings.durable
      ? { ...status, subscribedAtMs, unstored: { ...this.holdings.unstored } }
      : { ...status, durable: false, backlog: { ...this.holdings.unstored, dropped: 0 } };
  }

  private get oldestAgeMs(): number | undefined {
    const oldest = this.failures.triage.oldest ?? this.underWay[0]?.[0] ?? this.waiting.at(0);
    return oldest && this.options.env.clock.clusterMs() - oldest.publication.publishedAtMs;
  }

  private get rejectionLagMs(): number | undefined {
    const oldest = this.waiting.at(0) ?? this.underWay[0]?.[0];
    if (oldest === undefined || this.isFailing || !this.failures.rejectionTime.isHigh) return undefined;
    const lagMs = this.options.env.clock.clusterMs() - oldest.publication.publishedAtMs;
    return lagMs >= this.lingerMs + BEHIND_MS ? lagMs : undefined;
  }

  /** True while the sink takes no further stored messages. One message always fits. */
  get isFull(): boolean {
    return this.room.isFull(this.isSearching);
  }

  /** Like `isFull`, for one tenant's session. */
  isFullFor(tenant: string): boolean {
    return this.room.isFullFor(tenant, this.isSearching);
  }

  /** True while the sink reads further ahead than usual, to find a message that its target takes. */
  get isSearching(): boolean {
    return this.failures.needsMessages;
  }

  /** The session must leave at most this many stored messages with the sink. */
  get inflightMax(): number {
    return this.room.inflightMax;
  }

  /** True if closing the sink would lose no message, or if waiting would not help. */
  get isSettled(): boolean {
    return this.isFailing || this.settings.paused || this.holdings.unstored.messages === 0;
  }

  private get isFailing(): boolean {
    return this.failures.isFailing;
  }

  private get url(): string {
    return shownUrl(this.failures.url);
  }

  private get nowMs(): number {
    return this.options.env.clock.monotonicMs();
  }

  /** Like `push` for a message that is not stored, but returns false instead of risking a message that is safe elsewhere. */
  offer(message: SinkMessage): boolean {
    if (
      this.isFailing ||
      this.settings.paused ||
      this.dropOf(false, bytesOf(message.publication), message.tenant, 'forecast') !== undefined
    )
      return false;
    this.push(message);
    return true;
  }

  push(message: SinkMessage): void {
    const { publication, seq, id } = message;
    const bytes = bytesOf(publication) + (message.json === undefined ? 0 : Buffer.byteLength(message.json));
    // A message with an id was moved here by the operator, and waits whatever the settings say.
    const drop =
      id === undefined
        ? this.dropOf(seq !== 0, bytes, message.tenant, this.isProbe(message) ? 'probe' : 'message')
        : undefined;
    if (drop !== undefined) {
      this.countDrop(drop, publication);
      return message.acknowledge();
    }
    this.waiting.push(this.take(message, bytes));
    if (this.waiting.length > 1) return;
    if (this.lingerMs > 0) this.lingerDueMs = this.nowMs + this.lingerMs;
    this.options.flushSoon();
  }

  /** Makes a dead letter of a message that the target is not to get. */
  reject(message: SinkMessage, reason: string): void {
    const ifNoRoom = this.settings.whenFull === 'wait' ? 'wait' : 'drop';
    this.keepLetter(this.take(message, bytesOf(message.publication)), reason, ifNoRoom);
  }

  /** Makes a dead letter of the oldest message at an operator's request. Returns undefined if there is none. */
  skip(): Promise<Skipped> | undefined {
    const { failures, waiting, underWay } = this;
    // Each thread has a sink of its own then, and those that work must keep their messages.
    if (!this.settings.durable && !this.isFailing && !failures.triage.isHolding) return undefined;
    const item = failures.triage.oldest ?? underWay.flat().find(one => this.isCurrent(one)) ?? waiting.at(0);
    if (item === undefined) return undefined;
    const topic = item.publication.topicBytes.toString();
    if (this.leaving.has(item)) return Promise.resolve({ topic, result: 'interrupted' });
    return new Promise(resolve =>
      this.tryLetter(item, SKIP_REASON, result => {
        if (result === 'kept') failures.onGivenUp(item);
        resolve({ topic, result });
      }),
    );
  }

  private take(message: SinkMessage, bytes: number): Item {
    const { publication, seq, id, tenant } = message;
    const part = this.holdings.addFor(tenant, seq !== 0, 1, bytes);
    return {
      message,
      publication,
      bytes,
      number: seq || ++this.lastNumber,
      id,
      tenant,
      part,
      connection: this.connectionOf(part),
      attempts: 0,
      failures: 0,
      problem: undefined,
      overtakenMs: undefined,
      timestamp: undefined,
      isDone: false,
    };
  }

  private dropOf(
    isStored: boolean,
    bytes: number,
    tenant: string | undefined,
    kind: 'message' | 'probe' | 'forecast',
  ): 'offline' | 'congested' | undefined {
    if (this.isFailing && !this.settings.queueWhileDisconnected && kind !== 'probe') return 'offline';
    return isStored || this.room.takesUnstored(bytes, tenant, kind === 'forecast') ? undefined : 'congested';
  }

  /** Returns whether only this message could show that the target works. */
  private isProbe(message: SinkMessage): boolean {
    const { triage } = this.failures;
    return triage.isHolding && this.waiting.length === 0 && !triage.holds(message);
  }

  /** Says what the sink would do with a message that it got now. A `tenant` learns nothing of the target that it shares. */
  forecast(qos: number, payloadBytes: number, tenant?: string): Forecast {
    const { durable, storeQos0, paused: isPaused } = this.settings;
    const drop = this.dropOf(durable && (qos > 0 || storeQos0), payloadBytes, tenant, 'forecast');
    const target =
      tenant === undefined ? { url: this.url, problem: this.failures.problem?.reason } : undefined;
    return forecastOf({ drop, isPaused, isFailing: this.isFailing, target });
  }

  onLocalReady(refusals: readonly string[]): void {
    this.local = { isReady: true, problem: refusals.join('; ') || undefined };
    this.subscribedAtMs = refusals.length === 0 ? this.options.env.clock.clusterMs() : undefined;
    this.report();
  }

  /** Forgets the stored messages, because their queue sends them again to the next connection. */
  forgetStored(): void {
    this.holdings.forgetStored();
    this.subscribedAtMs = undefined;
    this.dropForgotten();
  }

  forgetStoredOf(tenant: string): void {
    if (this.holdings.forgetStoredOf(tenant)) this.dropForgotten();
  }

  private dropForgotten(): void {
    this.room.recharge();
    for (const item of this.leaving.keys()) if (!this.isCurrent(item)) this.endLeaving(item, 'interrupted');
    this.failures.triage.take(item => !this.isCurrent(item));
    this.putBack(this.waiting.takeAll());
  }

  onLocalLost(reason: string): void {
    this.forgetStored();
    this.onNoSession(reason);
  }

  /** Like `onLocalLost`, but keeps the messages of sessions that are still opening. */
  onNoSession(reason: string): void {
    this.subscribedAtMs = undefined;
    this.local = { isReady: false, problem: `${NO_LOCAL_SESSION}: ${reason}` };
    this.report();
  }

  /** Starts the next batch, a repetition or a check of an idle target, if one is due. Call it ten times a second too. */
  flush(): void {
    if (this.settings.paused) this.report();
    this.failures.triage.skim();
    this.room.recharge();
    while (this.isWriteDue && this.dates?.update() !== false) this.write();
  }

  /** Ends all waits for a fuller batch, because the sink is about to close. */
  stopLingering(): void {
    this.lingerMs = 0;
    if (this.waiting.length > 0) this.flush();
  }

  /** A second batch must not be smaller than the first, because it takes a round trip too. */
  private get isWriteDue(): boolean {
    const { underWay, waiting, failures } = this;
    const { hasProgressed, isRecovering } = failures;
    if (this.isHeld || this.settings.paused || !failures.mayWrite || this.leaving.size > 0) return false;
    // The records that a starting node has yet to read may pause the sink.
    if (!hasProgressed && this.options.savedDates.isReading()) return false;
    if (!isRecovering && this.isLingering) return false;
    if (failures.triage.isHolding)
      return underWay.length === 0 && (waiting.length > 0 || failures.triage.retry !== undefined);
    if (underWay.length === 0) return waiting.length > 0 || this.isFailing || this.nowMs >= this.checkDueMs;
    return underWay.length === 1 && hasProgressed && !isRecovering && waiting.length > underWay[0]!.length;
  }

  private get isLingering(): boolean {
    const { waiting } = this;
    const { stored, unstored } = this.holdings;
    const { limits } = this.failures;
    if (this.lingerMs === 0 || waiting.length === 0 || this.nowMs >= this.lingerDueMs) return false;
    if (this.underWay.length > 0) return true;
    return waiting.length < limits.messages && stored.bytes + unstored.bytes < limits.bytes;
  }

  private write(): void {
    const { underWay, failures } = this;
    const { url, reconnects } = failures;
    const { retry } = failures.triage;
    const { batch, bytes } =
      retry === undefined ? failures.takeBatch() : { batch: [retry], bytes: retry.bytes };
    const isPipelined = underWay.push(batch) > 1;
    failures.reconnects = false;
    if (!isPipelined) this.startedMs = this.nowMs;
    const json = this.settings.sparkplug && batch.map(({ message }) => message.json);
    const timestamps = batch.map(item => (item.timestamp ??= this.timestampOf(item)));
    const tenants = this.settings.allTenants ? batch.map(({ tenant }) => tenant!) : undefined;
    const write = {
      url,
      batch: encodeBatch(batch, bytes),
      timestamps,
      tenants,
      json,
      isPipelined,
      reconnects,
    };
    this.options.write(write, outcome => {
      if (underWay[0] !== batch) return;
      underWay.shift();
      const tookMs = this.nowMs - this.startedMs;
      if (outcome.kind === 'stored') {
        this.checkDueMs = this.nowMs + this.settings.keepAliveSeconds * 1_000;
        failures.onStored(batch, tookMs);
        this.forward(batch);
      } else {
        const rest = batch.filter((_, at) => !outcome.stored?.has(at));
        this.putBack(underWay.pop() ?? []);
        if (retry === undefined) this.putBack(rest);
        this.forward(batch.filter((_, at) => outcome.stored?.has(at)));
        failures.onProblem(rest, bytes, tookMs, outcome);
      }
      this.startedMs = this.nowMs;
      this.flush();
    });
  }

  private timestampOf({ publication: { publishedAtMs } }: Item): number {
    const { clock } = this.options.env;
    return this.dates?.timestampOf(publishedAtMs) ?? publishedAtMs + (clock.dateAheadMs?.() ?? 0);
  }

  /** Delays all writes until `inherit`, which keeps the order. */
  hold(): void {
    this.isHeld = true;
  }

  /** Takes the messages that only the memory of a closing sink has. They keep their ids. */
  inherit(predecessor: Sink): void {
    const { failures, underWay, waiting } = predecessor;
    const all = new Set([
      ...failures.triage.take(() => true),
      ...underWay.splice(0).flat(),
      ...waiting.takeAll(),
    ]);
    const items = [...all].filter(({ message, isDone }) => message.seq === NOT_STORED && !isDone);
    for (const item of predecessor.leaving.keys()) predecessor.endLeaving(item, 'interrupted');
    for (const item of items) {
      predecessor.count(item, -1);
      this.count(item, 1);
      item.attempts = item.failures = 0;
      item.overtakenMs = undefined;
    }
    this.waiting.prepend(items);
    this.isHeld = false;
  }

  /** Logs and returns the number of messages that are lost because the sink ends. It must not be used afterwards. */
  close(): number {
    const { messages } = this.holdings.unstored;
    const { name, env } = this.options;
    this.holdings.close();
    if (messages > 0)
      env.log.warn({ bridge: name, messages }, 'a bridge ends, and loses messages that were not stored');
    return messages;
  }

  private forward(items: readonly Item[]): void {
    this.counts.forwarded += items.length;
    for (const item of items) this.finish(item);
  }

  private keepLetter(item: Item, reason: string, ifNoRoom: IfNoRoom): void {
    const done = (result: LetterResult) => {
      this.countDrop(result === 'kept' ? 'dead_letter' : 'refused', item.publication, reason);
      this.finish(item);
    };
    this.options.deadLetter(item.publication, reason, done, item, ifNoRoom);
  }

  /** Makes a dead letter if that has room. The message keeps its place until then. */
  private tryLetter(item: Item, reason: string, onEnd: (result: Skipped['result']) => void): void {
    if (this.leaving.has(item)) return;
    this.leaving.set(item, onEnd);
    const done = (result: LetterResult) => {
      if (!this.leaving.has(item)) return;
      if (result === 'kept') {
        this.countDrop('dead_letter', item.publication, reason);
        this.finish(item);
        if (!this.failures.triage.holds(item)) this.putBack(this.waiting.takeAll());
      }
      this.endLeaving(item, result === 'kept' ? result : 'no-room');
      this.options.flushSoon();
    };
    this.options.deadLetter(item.publication, reason, done, item, 'return');
  }

  private endLeaving(item: Item, result: Skipped['result']): void {
    const onEnd = this.leaving.get(item)!;
    this.leaving.delete(item);
    onEnd(result);
  }

  private putBack(items: readonly Item[]): void {
    this.waiting.prepend(items.filter(item => this.isCurrent(item)));
  }

  private isCurrent({ message, part, connection, isDone }: Item): boolean {
    return !isDone && (message.seq === NOT_STORED || connection === this.connectionOf(part));
  }

  /** Both counts only rise, so their sum changes whenever one of them does. */
  private connectionOf(part: Holding | undefined): number {
    return this.holdings.connection + (part?.connection ?? 0);
  }

  private finish(item: Item): void {
    if (!this.isCurrent(item)) return;
    item.isDone = true;
    this.count(item, -1);
    item.message.acknowledge();
  }

  private count({ message, tenant, bytes }: Item, sign: 1 | -1): void {
    this.holdings.addFor(tenant, message.seq !== 0, sign, sign * bytes);
  }

  private countDrop(reason: BridgeDrop, { topicBytes }: Publication, detail?: string): void {
    this.counts.dropped[reason]++;
    this.reporter.logDrop('out', reason, topicBytes, detail);
  }

  private report(): void {
    const { local, reporter } = this;
    const { problem, hasProgressed } = this.failures;
    if (local === undefined) return;
    if (!local.isReady) reporter.setState('disconnected', local.problem);
    else if (this.settings.paused) reporter.setState('paused', undefined);
    else if (problem !== undefined) reporter.setState('disconnected', problem.reason, problem.remedy);
    else if (!hasProgressed) reporter.setState('connecting', undefined);
    else {
      if (reporter.state !== 'connected') reporter.connects++;
      reporter.setState('connected', local.problem);
    }
  }
}

/** The topic counts twice, because Kafka gets it as the key and as a header. */
function bytesOf({ costBytes, topicBytes, origin }: Publication): number {
  return costBytes + topicBytes.length + (origin?.length ?? 0);
}
