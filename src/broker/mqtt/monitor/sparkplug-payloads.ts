import { TEXT_LENGTH_MAX, type ThreadEvent, type WholePayload } from '../../../common/contract/trace.js';
import { isBirth, parseTopic, parseTopicOrCertificate } from '../../../common/sparkplug/topics.js';

export interface PayloadBytes {
  readonly buffer: Buffer;
  readonly payloadStart: number;
  readonly payloadEnd: number;
}

/** As Base64, and with its event, a payload of this size fits into one message to another node. */
const PAYLOAD_BYTES_MAX = 512 * 1024;
/** A thread reports this many bytes of births in a second, and as many of other payloads. */
const BYTES_PER_SECOND = 2 * 1024 * 1024;
const EVENT_BYTES = 256;

/**
 * Gives a trace that decodes Sparkplug what it needs (ops/traces/sparkplug-trace.ts): the whole payloads of its events, and
 * every birth of its tenants, whether the trace selects that birth or not.
 */
export class SparkplugPayloads {
  private readonly left = { births: BYTES_PER_SECOND, others: BYTES_PER_SECOND };
  private hasReportedLoss = false;

  /** Returns undefined unless the topic is one of Sparkplug, and its event has all of it. */
  of(topic: string, message: PayloadBytes, publishedAtMs: number): WholePayload | undefined {
    if (topic.length > TEXT_LENGTH_MAX || parseTopicOrCertificate(topic) === undefined) return undefined;
    return { base64: this.take('others', topic, message), publishedAtMs };
  }

  /** Returns the fields of the event that reports a birth or its loss, or undefined if there is nothing to report. */
  birthOf(
    topic: string,
    message: PayloadBytes,
    publishedAtMs: number,
  ): Pick<ThreadEvent, 'topic' | 'birth'> | undefined {
    const parsed = parseTopic(topic);
    if (topic.length > TEXT_LENGTH_MAX || parsed === undefined || !isBirth(parsed)) return undefined;
    const base64 = this.take('births', topic, message);
    if (base64 === undefined && this.hasReportedLoss) return undefined;
    this.hasReportedLoss = base64 === undefined;
    return { topic, birth: { base64, publishedAtMs } };
  }

  /** Call it when the events so far have been reported. */
  refill(elapsedMs: number): void {
    const { left } = this;
    for (const kind of ['births', 'others'] as const)
      left[kind] = Math.min(BYTES_PER_SECOND, left[kind] + (elapsedMs / 1_000) * BYTES_PER_SECOND);
    this.hasReportedLoss = false;
  }

  private take(kind: 'births' | 'others', topic: string, message: PayloadBytes): string | undefined {
    const { buffer, payloadStart, payloadEnd } = message;
    const bytes = payloadEnd - payloadStart + topic.length + EVENT_BYTES;
    if (bytes > Math.min(PAYLOAD_BYTES_MAX, this.left[kind])) return undefined;
    this.left[kind] -= bytes;
    return buffer.toString('base64', payloadStart, payloadEnd);
  }
}
