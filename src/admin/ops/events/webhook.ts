import { randomBytes } from 'node:crypto';
import { Agent as HttpAgent, request as httpRequest } from 'node:http';
import { Agent as HttpsAgent, request as httpsRequest } from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../../common/base/backoff.js';
import type { Log } from '../../../common/base/env.js';
import { Fifo } from '../../../common/base/fifo.js';
import { reachOrigin } from '../../../common/base/io/reach-origin.js';
import {
  type CounterBlock,
  EVENT_LOSS,
  EVENTS_LOST,
  WEBHOOK_EVENTS,
  WEBHOOK_FAILURES,
  WEBHOOK_PENDING_BYTES,
} from '../../../common/base/metrics.js';
import { OutsideServer } from '../../../common/base/outside-server.js';
import type { Closable } from '../../../common/base/scope.js';
import type { ClientEvent } from '../../../common/contract/events.js';

export interface WebhookSettings {
  readonly url: string;
  readonly token?: string | undefined;
  readonly batchEventsMax: number;
  readonly bufferBytesMax: number;
  readonly timeoutMs: number;
}

export interface WebhookTiming {
  /** The wait for further events before a batch that is not full. */
  readonly lingerMs: number;
  /** The wait after the first failure. It doubles up to the maximum. */
  readonly retryMs: number;
  readonly retryMsMax: number;
  /** The time that a stopping node has for the last events. */
  readonly closeMs: number;
}

const TIMING: WebhookTiming = { lingerMs: 100, retryMs: 250, retryMsMax: 10_000, closeMs: 1_000 };
/** A batch takes no further event above this size, because many servers refuse bodies of 1 MiB. */
const BATCH_BYTES = 512 * 1024;
const TOO_LARGE = 413;
/** These statuses refuse the batch itself, so repeating it would hold up all later events for ever. */
const FINAL_STATUSES: ReadonlySet<number> = new Set([400, TOO_LARGE, 422]);
const LOST = EVENTS_LOST + EVENT_LOSS.WEBHOOK;

/**
 * Posts events to a URL as JSON arrays, one request at a time and in order. A batch is repeated until the server takes
 * it, so an event may arrive twice; its `id` tells. A batch that is too large for the server is posted in halves. When the
 * buffer is full, the oldest waiting events are dropped.
 */
export class Webhook implements Closable {
  readonly server = new OutsideServer(() => reachOrigin(this.url));
  private settings: WebhookSettings;
  private readonly log: Log;
  private readonly values: Float64Array;
  private readonly timing: WebhookTiming;
  private url: URL;
  private readonly agents = {
    http: new HttpAgent({ keepAlive: true }),
    https: new HttpsAgent({ keepAlive: true }),
  };
  private readonly idPrefix = randomBytes(6).toString('hex');
  /** The waiting events, as JSON. */
  private readonly waiting = new Fifo<string>();
  /** Closing ends the waits at once, and the requests after `closeMs`. */
  private readonly closing = new AbortController();
  private readonly closed = new AbortController();
  private waitingBytes = 0;
  /** Falls when the server refuses a body as too large, and is restored when no event waits any more. */
  private batchBytes = BATCH_BYTES;
  private lastId = 0;
  private sending: Promise<void> | undefined;
  private isFailing = false;
  private isOverflowing = false;

  constructor(settings: WebhookSettings, log: Log, counters: CounterBlock, timing = TIMING) {
    this.settings = settings;
    this.log = log;
    this.values = counters.values;
    this.timing = timing;
    this.url = new URL(settings.url);
  }

  /** The waiting events stay, and the next attempt uses these settings. */
  configure(settings: WebhookSettings): void {
    this.settings = settings;
    this.url = new URL(settings.url);
  }

  add(events: readonly ClientEvent[]): void {
    for (const event of events) {
      const text = JSON.stringify({ id: `${this.idPrefix}-${++this.lastId}`, ...event });
      this.waiting.push(text);
      this.values[WEBHOOK_PENDING_BYTES] = this.waitingBytes += Buffer.byteLength(text);
    }
    while (this.waitingBytes > this.settings.bufferBytesMax) this.dropOldest();
    this.sending ??= this.sendAll();
  }

  private shift(): string {
    const text = this.waiting.shift()!;
    this.values[WEBHOOK_PENDING_BYTES] = this.waitingBytes -= Buffer.byteLength(text);
    return text;
  }

  private dropOldest(): void {
    this.shift();
    this.values[LOST]! += 1;
    if (!this.isOverflowing)
      this.warn({}, 'the webhook loses its oldest events, because events.webhook.bufferBytesMax is reached');
    this.isOverflowing = true;
  }

  private async sendAll(): Promise<void> {
    const { waiting } = this;
    do {
      const { settings } = this;
      const isFull = waiting.length >= settings.batchEventsMax || this.waitingBytes >= this.batchBytes;
      await this.pause(isFull ? 0 : this.timing.lingerMs);
      const batch: string[] = [];
      const bytesLeft = Math.max(0, this.waitingBytes - this.batchBytes);
      while (batch.length < settings.batchEventsMax && this.waitingBytes > bytesLeft)
        batch.push(this.shift());
      if (batch.length > 0) await this.deliver(batch);
    } while (waiting.length > 0 && !this.closed.signal.aborted);
    this.isOverflowing = false;
    this.batchBytes = BATCH_BYTES;
    this.sending = undefined;
  }

  private async deliver(batch: readonly string[]): Promise<void> {
    const { values, timing } = this;
    const body = `[${batch.join(',')}]`;
    for (let failures = 0; ; failures++) {
      const isLastTry = this.closing.signal.aborted;
      const result = await this.post(body);
      if (result === TOO_LARGE && batch.length > 1) return this.deliverHalves(batch, Buffer.byteLength(body));
      const isTaken = typeof result === 'number' && result >= 200 && result < 300;
      this.noteOutcome(isTaken, result);
      if (isTaken || isLastTry || FINAL_STATUSES.has(result as number)) {
        values[isTaken ? WEBHOOK_EVENTS : LOST]! += batch.length;
        if (isLastTry && !isTaken) this.closed.abort();
        return;
      }
      await this.pause(backoffMs(timing.retryMs, timing.retryMsMax, failures));
    }
  }

  private async deliverHalves(batch: readonly string[], refusedBytes: number): Promise<void> {
    this.batchBytes = Math.min(this.batchBytes, refusedBytes / 2);
    await this.deliver(batch.slice(0, batch.length >> 1));
    await this.deliver(batch.slice(batch.length >> 1));
  }

  /** Logs the first of consecutive failures, and their end. */
  private noteOutcome(isTaken: boolean, result: number | string): void {
    const reason = typeof result === 'number' ? `the server answers with status ${result}` : result;
    this.server.count(isTaken ? undefined : { reason });
    if (!isTaken) this.values[WEBHOOK_FAILURES]! += 1;
    if (isTaken && this.isFailing)
      this.log.info({ origin: this.url.origin }, 'the webhook takes events again');
    else if (!isTaken && !this.isFailing)
      this.warn(
        typeof result === 'number' ? { status: result } : { reason: result },
        'the webhook does not take events; check events.webhook.url and its server',
      );
    this.isFailing = !isTaken;
  }

  /** Resolves with the status of the response, or with the reason why there is none. Redirects are not followed. */
  private post(body: string): Promise<number | string> {
    const { url, agents } = this;
    const { token, timeoutMs } = this.settings;
    const headers = {
      'Content-Type': 'application/json',
      ...(token && { Authorization: `Bearer ${token}` }),
    };
    const [request, agent] =
      url.protocol === 'https:' ? [httpsRequest, agents.https] : [httpRequest, agents.http];
    return new Promise(resolve => {
      let result: number | string | undefined;
      const outgoing = request(
        url,
        { method: 'POST', headers, agent, signal: this.closed.signal },
        response => {
          result = response.resume().statusCode;
        },
      );
      const timer = setTimeout(
        () => outgoing.destroy(new Error(`no answer within ${timeoutMs} ms`)),
        timeoutMs,
      );
      outgoing.on('error', (error: NodeJS.ErrnoException) => (result ??= error.code ?? error.message));
      outgoing.on('close', () => {
        clearTimeout(timer);
        resolve(result ?? 'the connection was closed');
      });
      outgoing.end(body);
    });
  }

  private pause(ms: number): Promise<void> {
    return sleep(ms, undefined, { signal: this.closing.signal }).catch(() => undefined);
  }

  /** Only the URL's origin is logged, because the rest may hold a secret. */
  private warn(fields: object, message: string): void {
    this.log.warn({ origin: this.url.origin, ...fields }, message);
  }

  /** Tries once more to post the waiting events. */
  async close(cause = 'the node stops'): Promise<void> {
    const lostBefore = this.values[LOST]!;
    const timer = setTimeout(() => this.closed.abort(), this.timing.closeMs);
    this.closing.abort();
    await this.sending;
    clearTimeout(timer);
    for (const agent of Object.values(this.agents)) agent.destroy();
    this.values[WEBHOOK_PENDING_BYTES] = 0;
    const events = (this.values[LOST]! += this.waiting.length) - lostBefore;
    if (events > 0) this.warn({ events }, `${cause} before the webhook has taken all events`);
  }
}
