/**
 * Decodes the Sparkplug messages of one trace, on the node that was asked. The threads report every birth while the trace
 * runs (mqtt/monitor/sparkplug-payloads.ts). An earlier birth is read from its certificate.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { LRUCache } from 'lru-cache';
import type { MonotonicClock } from '../../../common/base/env.js';
import { ClientsError } from '../../../common/clients/clients.js';
import type { NodeEvent, SparkplugView, TraceEvent } from '../../../common/contract/trace.js';
import type { Birth } from '../../../common/sparkplug/birth.js';
import {
  birthTopicOf,
  CERTIFICATES,
  isBirth,
  isSequenced,
  parseTopicOrCertificate,
  type SparkplugTopic,
} from '../../../common/sparkplug/topics.js';
import { birthOf, viewOf } from './sparkplug-view.js';

export interface SparkplugTraceOptions {
  readonly clock: MonotonicClock;
  /** @throws ClientsError. */
  readCertificate(
    tenant: string,
    topic: string,
  ): Promise<{ readonly payloadBase64: string; readonly publishedAtMs: number } | undefined>;
}

interface KnownBirth {
  /** The number of births that the trace had got before this one, or -1 for a certificate. */
  readonly order: number;
  readonly publishedAtMs: number;
  /** Base64, until the birth is first needed. */
  content: string | Birth;
}

/** Threads report ten times a second. An event waits this long, for an earlier birth that another thread has yet to report. */
const DELAY_MS = 300;
/** The waiting events of a topic may belong to several births. */
const BIRTHS_PER_TOPIC_MAX = 4;
const BYTES_MAX = 64 * 1024 * 1024;
const ENTRY_BYTES = 200;
/** A trace pauses this many times as long as it has decoded, so that the main thread stays free. */
const PAUSE_FACTOR = 9;
const PAUSE_MS_MIN = 20;
const TOO_LARGE = 'the payload is not decoded, because it exceeds 512 KiB or the rate of the trace';

export class SparkplugTrace {
  private readonly options: SparkplugTraceOptions;
  /** The births by tenant and topic, oldest first. A topic is absent until its certificate has been looked for. */
  private readonly births = new LRUCache<string, readonly KnownBirth[]>({ maxSize: BYTES_MAX });
  private birthCount = 0;
  private readonly arrivals = new WeakMap<NodeEvent, { readonly atMs: number; readonly order: number }>();
  private pauseMs = 0;

  constructor(options: SparkplugTraceOptions) {
    this.options = options;
  }

  /** Takes the births from the arriving events, and returns false for them. */
  readonly admit = (event: NodeEvent): boolean => {
    const { birth, whole, tenant, topic } = event;
    if (whole !== undefined)
      this.arrivals.set(event, { atMs: this.options.clock.monotonicMs(), order: this.birthCount });
    if (birth === undefined) return true;
    const { base64: content, publishedAtMs } = birth;
    if (content === undefined) this.births.clear();
    else {
      const key = keyOf(tenant!, topic!);
      const all = [...(this.births.get(key) ?? []), { order: this.birthCount++, publishedAtMs, content }];
      this.keep(key, all.slice(-BIRTHS_PER_TOPIC_MAX));
    }
    return false;
  };

  async *decode(events: AsyncIterable<NodeEvent>, signal: AbortSignal): AsyncIterable<TraceEvent> {
    for await (const event of events) {
      if (signal.aborted) return;
      const { whole, ...shown } = event;
      yield whole === undefined ? shown : { ...shown, sparkplug: await this.viewOf(event) };
    }
  }

  private async viewOf(event: NodeEvent): Promise<SparkplugView> {
    const { base64 } = event.whole!;
    if (base64 === undefined) return { metrics: [], error: TOO_LARGE };
    const delayMs = this.arrivals.get(event)!.atMs + DELAY_MS - this.options.clock.monotonicMs();
    if (delayMs > 0 || this.pauseMs >= PAUSE_MS_MIN) {
      await sleep(Math.max(delayMs, this.pauseMs));
      this.pauseMs = 0;
    }
    const topic = parseTopicOrCertificate(event.topic!)!;
    const birth = isBirth(topic) ? undefined : await this.birthFor(event, topic);
    return this.timed(() => viewOf(base64, birth));
  }

  private async birthFor(event: NodeEvent, topic: SparkplugTopic): Promise<Birth | undefined> {
    const birthTopic = birthTopicOf(topic);
    const key = keyOf(event.tenant!, birthTopic);
    if (this.births.get(key) === undefined) await this.loadCertificate(event.tenant!, birthTopic);
    const all = this.births.get(key) ?? [];
    const { publishedAtMs } = event.whole!;
    // An edge node's own messages arrive in order with its births. For others, only the times tell.
    const isInOrder = event.kind === 'in' && isSequenced(topic);
    const { order } = this.arrivals.get(event)!;
    const known = all.findLast(
      one => one.publishedAtMs <= publishedAtMs && (!isInOrder || one.order < order),
    );
    if (known === undefined) return undefined;
    if (known.publishedAtMs === publishedAtMs && !(isInOrder && known.order >= 0)) return undefined;
    const { content } = known;
    if (typeof content !== 'string') return content;
    const birth = (known.content = this.timed(() => birthOf(content)));
    this.keep(key, all);
    return birth;
  }

  private async loadCertificate(tenant: string, birthTopic: string): Promise<void> {
    const { births } = this;
    const message = await this.options.readCertificate(tenant, CERTIFICATES + birthTopic).catch(error => {
      if (!(error instanceof ClientsError)) throw error;
    });
    const key = keyOf(tenant, birthTopic);
    // A birth that was reported or lost meanwhile may be newer.
    if (births !== this.births || births.get(key) !== undefined) return;
    this.keep(
      key,
      message ? [{ order: -1, publishedAtMs: message.publishedAtMs, content: message.payloadBase64 }] : [],
    );
  }

  private keep(key: string, all: readonly KnownBirth[]): void {
    const bytesOf = ({ content }: KnownBirth) =>
      typeof content === 'string' ? content.length : content.bytes;
    const size = all.reduce((sum, one) => sum + ENTRY_BYTES + bytesOf(one), ENTRY_BYTES + 2 * key.length);
    this.births.set(key, all, { size });
  }

  private timed<Result>(work: () => Result): Result {
    const { clock } = this.options;
    const startMs = clock.monotonicMs();
    const result = work();
    this.pauseMs += PAUSE_FACTOR * (clock.monotonicMs() - startMs);
    return result;
  }
}

/** Neither a tenant's name nor a topic contains U+0000. */
function keyOf(tenant: string, topic: string): string {
  return `${tenant}\0${topic}`;
}
