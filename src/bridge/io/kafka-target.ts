import { isIP } from 'node:net';
import { compatibilityPartitioner, Producer, ProtocolError } from '@platformatic/kafka';
import type { Outcome } from '../sink.js';
import type { SinkRecord } from '../sink-record.js';
import { hostOf, loginRemedy, STORED, type Target, type TargetOptions, textOf } from './target.js';

const TOO_LARGE = ['MESSAGE_TOO_LARGE', 'RECORD_LIST_TOO_LARGE'];
const REJECTIONS = [...TOO_LARGE, 'INVALID_TIMESTAMP', 'INVALID_RECORD'];
/** These user properties are W3C trace context, which tracers look for in headers of the same names. */
const TRACE_NAMES = ['traceparent', 'tracestate'];
/** A new topic or leader is ready within about a second, so the library repeats that often before the sink reports a failure. */
const RETRIES = { retries: 5, retryDelay: 200 };

/** Produces each record with the acknowledgement of all in-sync replicas. */
export class KafkaTarget implements Target {
  private readonly options: TargetOptions;
  private readonly producer: Producer<string, Buffer, string, string>;
  private readonly topic: string;

  constructor(options: TargetOptions) {
    const { name, settings, url, password = '', tls } = options;
    const { username, saslMechanism: mechanism, serverName, timeoutMs } = settings;
    const host = hostOf(url);
    const text = (value?: string) => Buffer.from(value!);
    this.options = options;
    this.topic = url.pathname.slice(1);
    this.producer = new Producer({
      clientId: `shoalmq.${name}`,
      bootstrapBrokers: [{ host, port: Number(url.port) || 9092 }],
      ...(url.protocol === 'kafkas:' && { tls, tlsServerName: serverName ?? isIP(host) === 0 }),
      ...(username !== undefined && { sasl: { mechanism, username, password } }),
      ...RETRIES,
      timeout: timeoutMs,
      acks: -1,
      // With idempotence, version 1.35 reuses a sequence number after a rejected record, and Kafka drops the next record.
      idempotent: false,
      // The library's default differs from Java's.
      partitioner: compatibilityPartitioner,
      autocreateTopics: true,
      serializers: { key: text, headerKey: text, headerValue: text },
    });
  }

  async write(records: readonly SinkRecord[]): Promise<Outcome> {
    const { producer, topic } = this;
    try {
      if (records.length === 0) await producer.metadata({ topics: [topic], forceUpdate: true });
      else await producer.send({ messages: records.map(record => this.messageOf(record)) });
      return STORED;
    } catch (error) {
      const causes = causesOf(error);
      const ids = causes.map(cause => (cause instanceof ProtocolError ? String(cause.apiId) : ''));
      const why = [...new Set(causes.map(textOf))].join('; ');
      if (records.length > 0 && ids.every(id => REJECTIONS.includes(id)))
        return { kind: 'rejected', why, isTooLarge: ids.some(id => TOO_LARGE.includes(id)) };
      return { kind: 'failed', why, remedy: this.remedyOf(ids.join(), why) };
    }
  }

  close(): void {
    this.producer.close(true, () => undefined);
  }

  private messageOf({ payload, properties, ...fields }: SinkRecord) {
    const headers = new Map<string, string>();
    for (const [name, value] of Object.entries(fields)) if (value !== null) headers.set(name, String(value));
    const json = JSON.stringify(properties);
    if (json !== '{}') headers.set('properties', json);
    for (const [name, value] of properties.userProperties ?? [])
      if (TRACE_NAMES.includes(name)) headers.set(name, value);
    const key = (this.options.settings.kafkaKey === 'clientid' && fields.clientid) || fields.topic;
    return { topic: this.topic, key, value: payload, headers, timestamp: BigInt(fields.timestamp) };
  }

  private remedyOf(ids: string, why: string): string {
    const { name } = this.options;
    const kept = 'The messages are kept meanwhile.';
    if (/UNSUPPORTED_SASL|ILLEGAL_SASL/.test(ids))
      return `Set bridges.${name}.saslMechanism to one that this port offers. ${kept}`;
    if (/SASL/.test(ids)) return loginRemedy(name);
    if (/AUTHORIZATION/.test(ids))
      return `Allow the bridge's user to write to the topic ${this.topic}. ${kept}`;
    if (/UNKNOWN_TOPIC/.test(ids) || /Unknown topic/.test(why))
      return `Create the topic ${this.topic}. ${kept}`;
    return `Check Kafka, the addresses that it advertises, and whether its port needs TLS or a login. ${kept}`;
  }
}

/** Returns the innermost errors, which the library nests in `errors` and `cause`. */
function causesOf(error: unknown): unknown[] {
  const { errors = [], cause } = error as { readonly errors?: unknown[]; readonly cause?: unknown };
  const inner = [...errors, cause].filter(Boolean);
  return inner.length === 0 ? [error] : inner.flatMap(causesOf);
}
