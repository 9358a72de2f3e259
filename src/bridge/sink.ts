/**
 * A sink is a bridge to Kafka, PostgreSQL or an HTTP server. It writes the messages of its own session in batches.
 *
 * Invariants
 * - A message is acknowledged only after the target has stored it, or its dead letter is published. A reconnect, a restart
 *   and a move to another node therefore repeat messages, and lose none.
 * - The target gets one batch at a time, and a failed one is repeated before any later message, so the order holds. The
 *   next batch is encoded meanwhile.
 * - A target that rejects a batch gets smaller ones, until a single record is to blame. Only then is it given up.
 * - Memory is bounded. Stored messages stay in their queue while the sink is full, and others are dropped and counted.
 */
import type { Env } from '../base/env.js';
import { Fifo } from '../base/fifo.js';
import type { Forecast } from '../clients/clients.js';
import { later, refused } from '../clients/forecast.js';
import type { BridgeSettings } from '../config/bridges.js';
import { type BridgeDrop, type BridgeStatus, noFlowCounts, shownUrl } from '../contract/bridges.js';
import type { Publication } from '../mqtt/publish/publication.js';
import { Backoff } from './backoff.js';
import { SEE_BRIDGES } from './forecast.js';
import { Reporter } from './reporter.js';
import { encodeBatch, NUMBER_BITS, type Numbered } from './sink-record.js';

/** A target's answer to a batch. */
export type Outcome =
  | { readonly kind: 'stored' }
  /** The batch has a record that the target can never take, or is too large as a whole. */
  | { readonly kind: 'rejected'; readonly why: string; readonly isTooLarge?: boolean }
  /** The target or the settings are at fault, so the same records may succeed later. */
  | { readonly kind: 'failed'; readonly why: string; readonly remedy?: string | undefined };

export interface Write {
  readonly url: string;
  /** An empty batch only checks the target. */
  readonly batch: Uint8Array;
  /** True if the batch before is still under way. This one is then written only if that one is stored. */
  readonly isPipelined: boolean;
}

export interface SinkMessage {
  readonly publication: Publication;
  /** The sequence number in the session's queue, or 0 if the message is not stored. */
  readonly seq: number;
  acknowledge(): void;
}

export interface SinkOptions {
  readonly name: string;
  readonly settings: BridgeSettings;
  readonly env: Env;
  /** Calls `done` once, in a later turn. The outcomes come in the order of the batches. */
  write(write: Write, done: (outcome: Outcome) => void): void;
  deadLetter(publication: Publication, reason: string, done: () => void): void;
  /** Asks for a call of `flush` at the end of the turn. */
  flushSoon(): void;
  onStateChanged(): void;
}

interface Item extends Numbered {
  readonly message: SinkMessage;
  readonly bytes: number;
  /** The connection of the local session through which a stored message came. */
  readonly connection: number;
}

/** The sink takes stored messages up to this many batches. */
export const BATCHES_HELD = 4;
/** The messages that are not stored may take this much memory, unless `queueBytesMax` is lower. */
const UNSTORED_BYTES_MAX = 64 * 1024 * 1024;
/** A batch that was too large limits the later ones for this long, after which the target's limit may have been raised. */
const TOO_LARGE_MS = 600_000;

export class Sink {
  private readonly options: SinkOptions;
  private readonly settings: BridgeSettings;
  private readonly reporter: Reporter;
  private readonly backoff: Backoff;
  private readonly counts = noFlowCounts();
  private readonly waiting = new Fifo<Item>();
  /** The messages that wait, are under way, or are being published as dead letters. */
  private readonly stored = { messages: 0, bytes: 0 };
  private readonly unstored = { messages: 0, bytes: 0 };
  /** The batches that were passed to `write` and have no outcome, at most two. */
  private readonly underWay: Item[][] = [];
  private isFailing = false;
  /** Halves with each rejected batch, and doubles with each stored one. */
  private batchMessages: number;
  private tooLarge = { batchBytes: 0, untilMs: 0 };
  private checkDueMs = 0;
  private urlIndex = 0;
  private connection = 0;
  private lastNumber: number;
  /** Undefined until the local session has first connected or failed. A sink that is not durable needs none. */
  private local: { readonly isReady: boolean; readonly problem?: string | undefined } | undefined;
  private lastOutcome: Outcome | undefined;

  constructor(options: SinkOptions) {
    const { name, settings, env, onStateChanged } = options;
    this.options = options;
    this.settings = settings;
    this.reporter = new Reporter(name, env, () => this.url, onStateChanged);
    this.backoff = new Backoff(settings, env);
    this.batchMessages = settings.batchMessagesMax;
    this.local = settings.durable ? undefined : { isReady: true };
    // The upper half of the numbers is out of reach of sequence numbers, and each thread begins elsewhere in it.
    this.lastNumber = 2 ** (NUMBER_BITS - 1) + env.random.u32() * 2 ** (NUMBER_BITS - 34);
  }

  get status(): BridgeStatus {
    const { settings, counts } = this;
    const status = { ...this.reporter.status, tenant: settings.tenant, in: noFlowCounts(), out: counts };
    return settings.durable
      ? status
      : { ...status, durable: false, backlog: { ...this.unstored, dropped: 0 } };
  }

  /** True while the sink takes no further stored messages. One message always fits. */
  get isFull(): boolean {
    return this.stored.bytes >= BATCHES_HELD * this.settings.batchBytesMax;
  }

  /** True if closing the sink would lose no message, or if waiting would not help. */
  get isSettled(): boolean {
    return this.isFailing || this.unstored.messages === 0;
  }

  private get url(): string {
    return shownUrl(this.settings.url[this.urlIndex]!);
  }

  private get nowMs(): number {
    return this.options.env.clock.monotonicMs();
  }

  push(message: SinkMessage): void {
    const { publication, seq } = message;
    // The topic counts twice, because Kafka gets it as the key and as a header.
    const bytes = publication.costBytes + publication.topicBytes.length + (publication.origin?.length ?? 0);
    const drop = this.dropOf(seq !== 0, bytes);
    if (drop !== undefined) {
      this.countDrop(drop, publication);
      return message.acknowledge();
    }
    const item = {
      message,
      publication,
      bytes,
      number: seq || ++this.lastNumber,
      connection: this.connection,
    };
    this.count(item, 1);
    this.waiting.push(item);
    if (this.waiting.length === 1) this.options.flushSoon();
  }

  private dropOf(isStored: boolean, bytes: number): 'offline' | 'congested' | undefined {
    const { settings, unstored } = this;
    if (this.isFailing && !settings.queueWhileDisconnected) return 'offline';
    if (isStored || unstored.messages === 0) return undefined;
    const fits = unstored.bytes + bytes <= Math.min(UNSTORED_BYTES_MAX, settings.queueBytesMax);
    return fits && unstored.messages < settings.queueMessagesMax ? undefined : 'congested';
  }

  /** Says what the sink would do with a message that it got now. */
  forecast(qos: number, payloadBytes: number): Forecast {
    const { url, lastOutcome, settings } = this;
    const down = `the bridge cannot write to ${url}${lastOutcome?.kind === 'failed' ? ` (${lastOutcome.why})` : ''}`;
    const drop = this.dropOf(qos > 0 || settings.storeQos0, payloadBytes);
    if (drop === 'offline')
      return refused(
        'bridge-down',
        `${down}, and keeps no messages meanwhile`,
        'Set queueWhileDisconnected.',
      );
    if (drop === 'congested')
      return refused('bridge-drops', 'the bridge has no memory left for messages at QoS 0', 'Set storeQos0.');
    if (this.isFailing) return later('bridge-down', `${down}, so the message would wait`, SEE_BRIDGES);
    const summary = `Yes: the bridge would write the message to ${url}, or publish it as a dead letter if that rejects it.`;
    return { verdict: 'yes', reason: 'delivered', summary };
  }

  onLocalReady(refusals: readonly string[]): void {
    this.local = { isReady: true, problem: refusals.join('; ') || undefined };
    this.report();
  }

  /** Forgets the stored messages, because their queue sends them again to the next connection. */
  forgetStored(): void {
    this.connection++;
    this.stored.messages = this.stored.bytes = 0;
    this.putBack(this.waiting.takeAll());
  }

  onLocalLost(why: string): void {
    this.forgetStored();
    this.local = { isReady: false, problem: `the local session has no connection: ${why}` };
    this.report();
  }

  /** Starts the next batch, a repetition or a check of an idle target, if one is due. Call it ten times a second too. */
  flush(): void {
    while (this.isWriteDue) this.write();
  }

  /** A second batch must not be smaller than the first, because it takes a round trip too. */
  private get isWriteDue(): boolean {
    const { underWay, waiting } = this;
    if (underWay.length === 0)
      return this.backoff.isDue && (waiting.length > 0 || this.nowMs >= this.checkDueMs);
    return (
      underWay.length === 1 && this.lastOutcome?.kind === 'stored' && waiting.length > underWay[0]!.length
    );
  }

  private write(): void {
    const { underWay } = this;
    const { batch, bytes } = this.takeBatch();
    const isPipelined = underWay.push(batch) > 1;
    const url = this.settings.url[this.urlIndex]!;
    this.options.write({ url, batch: encodeBatch(batch, bytes), isPipelined }, outcome => {
      if (underWay[0] !== batch) return;
      underWay.shift();
      if (outcome.kind !== 'stored') this.putBack(underWay.pop() ?? []);
      this.onOutcome(batch, bytes, outcome);
      this.flush();
    });
  }

  /** Logs the messages that are lost because the sink ends. It must not be used afterwards. */
  close(): void {
    const { messages } = this.unstored;
    const { name, env } = this.options;
    if (messages > 0)
      env.log.warn({ bridge: name, messages }, 'a bridge ends, and loses messages that were not stored');
  }

  private takeBatch(): { readonly batch: Item[]; readonly bytes: number } {
    const { waiting, tooLarge } = this;
    const bytesMax = this.nowMs < tooLarge.untilMs ? tooLarge.batchBytes : this.settings.batchBytesMax;
    const batch: Item[] = [];
    let bytes = 0;
    while (waiting.length > 0 && batch.length < this.batchMessages) {
      if (bytes > 0 && bytes + waiting.at(0)!.bytes > bytesMax) break;
      bytes += waiting.at(0)!.bytes;
      batch.push(waiting.shift()!);
    }
    return { batch, bytes };
  }

  private onOutcome(batch: readonly Item[], bytes: number, outcome: Outcome): void {
    const { settings } = this;
    const isFailing = outcome.kind === 'failed';
    if (!isFailing && (this.isFailing || this.lastOutcome === undefined)) this.backoff.onConnected();
    this.isFailing = isFailing;
    this.lastOutcome = outcome;
    this.checkDueMs = isFailing ? 0 : this.nowMs + settings.keepAliveSeconds * 1_000;
    this.report();
    if (outcome.kind === 'failed') {
      this.putBack(batch);
      this.backoff.onFailed();
      this.urlIndex = (this.urlIndex + 1) % settings.url.length;
    } else if (outcome.kind === 'stored') {
      this.counts.forwarded += batch.length;
      this.batchMessages = Math.min(2 * this.batchMessages, settings.batchMessagesMax);
      for (const item of batch) this.finish(item);
    } else if (batch.length === 1) this.giveUp(batch[0]!, outcome.why);
    else if (batch.length > 1) {
      if (outcome.isTooLarge) this.tooLarge = { batchBytes: bytes / 2, untilMs: this.nowMs + TOO_LARGE_MS };
      else this.batchMessages = Math.ceil(batch.length / 2);
      this.putBack(batch);
    }
  }

  private giveUp(item: Item, why: string): void {
    if (!this.isCurrent(item)) return;
    this.countDrop('dead_letter', item.publication, why);
    this.options.deadLetter(item.publication, why, () => this.finish(item));
  }

  private putBack(items: readonly Item[]): void {
    this.waiting.prepend(items.filter(item => this.isCurrent(item)));
  }

  private isCurrent({ message, connection }: Item): boolean {
    return message.seq === 0 || connection === this.connection;
  }

  private finish(item: Item): void {
    if (!this.isCurrent(item)) return;
    this.count(item, -1);
    item.message.acknowledge();
  }

  private count({ message, bytes }: Item, sign: 1 | -1): void {
    const held = message.seq === 0 ? this.unstored : this.stored;
    held.messages += sign;
    held.bytes += sign * bytes;
  }

  private countDrop(reason: BridgeDrop, { topicBytes }: Publication, detail?: string): void {
    this.counts.dropped[reason]++;
    this.reporter.logDrop('out', reason, topicBytes, detail);
  }

  private report(): void {
    const { local, lastOutcome, reporter } = this;
    if (local === undefined) return;
    if (!local.isReady) reporter.setState('disconnected', local.problem);
    else if (lastOutcome === undefined) reporter.setState('connecting', undefined);
    else if (lastOutcome.kind === 'failed')
      reporter.setState('disconnected', lastOutcome.why, lastOutcome.remedy);
    else {
      if (reporter.state !== 'connected') reporter.connects++;
      reporter.setState('connected', local.problem);
    }
  }
}
