import { setTimeout as sleep } from 'node:timers/promises';
import {
  Base,
  type Broker,
  type Connection,
  murmur2,
  ProtocolError,
  ResponseError,
  Writer,
} from '@platformatic/kafka';
import { produceV7 } from '@platformatic/kafka/apis';
import { hostOf, textOf } from '../../../common/base/io/remote-host.js';
import { certificateRemedy } from '../../connector/io/secrets.js';
import type { SinkRecord } from '../../connector/sink-record.js';
import type { Outcome } from '../outcome.js';
import { encodeRecordBatch, type KafkaRecord } from './kafka-batch.js';
import { connectionOptionsOf } from './kafka-connection.js';
import { isConnectionLoss, loginRemedy, STORED, type Target, type TargetOptions } from './target.js';

const TOO_LARGE = ['MESSAGE_TOO_LARGE', 'RECORD_LIST_TOO_LARGE'];
const REJECTIONS = [...TOO_LARGE, 'INVALID_TIMESTAMP', 'INVALID_RECORD'];
/** These errors may concern one record or all. */
const AMBIGUOUS = ['UNKNOWN_SERVER_ERROR', 'POLICY_VIOLATION', 'CORRUPT_MESSAGE'];
const HEADER_FIELDS = [
  'id',
  'tenant',
  'topic',
  'clientid',
  'username',
  'timestamp',
  'qos',
  'retain',
] as const;
/** These user properties are W3C trace context, which tracers look for in headers of the same names. */
const TRACE_NAMES = ['traceparent', 'tracestate'];
/** A new topic or leader is ready within about a second, so a request is repeated that long before it counts as failed. */
const RETRIES = 5;
const RETRY_MS = 200;
const ALL_REPLICAS = -1;

/** The servers that a cluster has last reported, and the number of connections that were opened to it. */
interface KnownCluster {
  servers: readonly Broker[];
  connects: number;
}

/** The cluster of each bridge and URL. It outlasts a connection, so that a sink does not depend on the server of its URL. */
const knownClusters = new Map<string, KnownCluster>();

/**
 * Produces records with the acknowledgement of all in-sync replicas. The library finds the leaders, connects and logs in.
 * There is no idempotence, because it would not outlast a move to another node; each record has its id instead.
 */
export class KafkaTarget implements Target {
  private readonly options: TargetOptions;
  private readonly client: Base;
  private readonly topic: string;
  private readonly cluster: KnownCluster;
  /** The number of partitions at the last write, or 0. */
  private partitions = 0;

  constructor(options: TargetOptions) {
    const { name, url } = options;
    const host = hostOf(url);
    const port = Number(url.port) || 9092;
    this.options = options;
    this.topic = url.pathname.slice(1);
    const key = `${name} ${url.host}`;
    this.cluster = knownClusters.get(key) ?? { servers: [], connects: 0 };
    knownClusters.set(key, this.cluster);
    const others = this.cluster.servers.filter(server => server.host !== host || server.port !== port);
    this.client = new Base({
      clientId: `shoalmq.${name}`,
      // The library asks the first server that accepts a connection. That one may be frozen, so the servers take turns.
      bootstrapBrokers: rotated([{ host, port }, ...others], this.cluster.connects++),
      ...connectionOptionsOf(options),
      retries: RETRIES,
      retryDelay: RETRY_MS,
      autocreateTopics: true,
    });
  }

  prepare(records: readonly SinkRecord[]): () => Promise<Outcome> {
    const { partitions } = this;
    const batches = partitions === 0 ? undefined : this.batchesOf(records, partitions);
    return () =>
      this.write(records, count => (count === partitions ? batches! : this.batchesOf(records, count)));
  }

  private async write(
    records: readonly SinkRecord[],
    batchesFor: (partitions: number) => Map<number, Buffer>,
  ): Promise<Outcome> {
    const isCheck = records.length === 0;
    let unstored: Map<number, Buffer> | undefined;
    try {
      const leaders = await this.findLeaders(isCheck);
      this.partitions = leaders.length;
      unstored = batchesFor(leaders.length);
      if (isCheck) await this.client.connectToBrokers([...new Set(leaders)]);
      else await this.produce(unstored, leaders);
      return STORED;
    } catch (error) {
      const causes = causesOf(error);
      const ids = causes.map(cause => (cause instanceof ProtocolError ? String(cause.apiId) : ''));
      const reason = [...new Set(causes.map(textOf))].join('; ');
      const stored = new Set<number>();
      for (const [at, record] of records.entries())
        if (unstored?.has(partitionOf(this.keyOf(record), this.partitions)) === false) stored.add(at);
      if (ids.every(id => REJECTIONS.includes(id)))
        return { kind: 'rejected', reason, stored, isTooLarge: ids.some(id => TOO_LARGE.includes(id)) };
      if (ids.every(id => AMBIGUOUS.includes(id) || REJECTIONS.includes(id)))
        return { kind: 'rejected', reason, stored, isAmbiguous: true };
      const remedy = certificateRemedy(causes[0], this.options.name) ?? this.remedyOf(ids.join(), reason);
      // Kafka closes the connection if a request exceeds its socket.request.max.bytes.
      const isAborted = unstored !== undefined && causes.every(isConnectionLoss);
      return {
        kind: 'failed',
        reason,
        stored,
        remedy,
        isAborted,
        isTimeout: ids.includes('REQUEST_TIMED_OUT'),
      };
    }
  }

  close(): void {
    this.client.close(() => undefined);
  }

  /** Returns the id of the server that leads each partition. */
  private async findLeaders(forceUpdate: boolean): Promise<number[]> {
    const { topics, brokers } = await this.client.metadata({ topics: [this.topic], forceUpdate });
    this.cluster.servers = [...brokers.values()];
    return topics.get(this.topic)!.partitions.map(({ leader }) => leader);
  }

  /** Returns a batch for each partition that has records. */
  private batchesOf(records: readonly SinkRecord[], partitions: number): Map<number, Buffer> {
    const lists = new Map<number, KafkaRecord[]>();
    for (const record of records) {
      const { payload: value, timestamp } = record;
      const key = this.keyOf(record);
      const partition = partitionOf(key, partitions);
      lists
        .getOrInsertComputed(partition, () => [])
        .push({ key, value, timestamp, headers: headersOf(record) });
    }
    return new Map([...lists].map(([partition, list]) => [partition, encodeRecordBatch(list)]));
  }

  private keyOf({ topic, clientid }: SinkRecord): Buffer {
    return Buffer.from((this.options.settings.kafkaKey === 'clientid' && clientid) || topic);
  }

  /** Each partition succeeds or fails by itself. Stored batches are deleted, and those with a new leader are repeated. */
  private async produce(
    batches: Map<number, Buffer>,
    leaders: readonly number[],
    retries = RETRIES,
  ): Promise<void> {
    const connections = await this.client.connectToBrokers([
      ...new Set([...batches.keys()].map(one => leaders[one]!)),
    ]);
    const sending = [...connections].map(async ([server, connection]) => {
      const own = [...batches].filter(([partition]) => leaders[partition] === server);
      const error = await this.send(connection, own);
      for (const partition of storedOf(own, error)) batches.delete(partition);
      return error === null ? [] : causesOf(error);
    });
    const errors = (await Promise.all(sending)).flat();
    if (batches.size === 0) return;
    if (retries === 0 || !errors.every(error => error instanceof ProtocolError && error.hasStaleMetadata))
      throw new AggregateError(errors, 'a partition has no leader');
    await sleep(RETRY_MS);
    return this.produce(batches, await this.findLeaders(true), retries - 1);
  }

  /** Sends a Produce request of version 7, which Kafka serves since 2.1, and returns its error. */
  private send(connection: Connection, batches: [number, Buffer][]): Promise<Error | null> {
    const request = Writer.create()
      .appendString(null, false) // The request has no transaction.
      .appendInt16(ALL_REPLICAS)
      .appendInt32(this.options.settings.timeoutMs)
      .appendInt32(1)
      .appendString(this.topic, false)
      .appendInt32(batches.length);
    for (const [partition, bytes] of batches)
      request.appendInt32(partition).appendInt32(bytes.length).append(bytes);
    const { key, version } = produceV7.api;
    return new Promise(resolve =>
      connection.send(
        key,
        version,
        () => request,
        produceV7.parseResponse,
        false,
        false,
        error => resolve(error ?? null),
      ),
    );
  }

  private remedyOf(ids: string, reason: string): string {
    const { name } = this.options;
    const kept = 'The messages are kept meanwhile.';
    if (/UNSUPPORTED_VERSION/.test(ids) || /No usable implementation|Unsupported API/.test(reason))
      return `Use a server that offers version 7 of the Produce request, such as Kafka 2.5 or later. ${kept}`;
    if (/UNSUPPORTED_SASL|ILLEGAL_SASL/.test(ids))
      return `Set bridges.${name}.saslMechanism to one that this port offers. ${kept}`;
    if (/SASL/.test(ids)) return loginRemedy(name);
    if (/AUTHORIZATION/.test(ids))
      return `Allow the bridge's user to write to the topic ${this.topic}. ${kept}`;
    if (/UNKNOWN_TOPIC/.test(ids) || /Unknown topic/.test(reason))
      return `Create the topic ${this.topic}. ${kept}`;
    return `Check Kafka, the addresses that it advertises, and whether its port needs TLS or a login. ${kept}`;
  }
}

/** Java's partitioner chooses in the same way. */
function partitionOf(key: Buffer, partitions: number): number {
  return (murmur2(key) & 0x7fff_ffff) % partitions;
}

function rotated<T>(list: readonly T[], by: number): T[] {
  return list.map((_, at) => list[(at + by) % list.length]!);
}

function headersOf(record: SinkRecord): [string, string][] {
  const headers: [string, string][] = [];
  for (const name of HEADER_FIELDS) if (record[name] !== null) headers.push([name, String(record[name])]);
  const json = JSON.stringify(record.properties);
  if (json !== '{}') headers.push(['properties', json]);
  for (const [name, value] of record.properties.userProperties ?? [])
    if (TRACE_NAMES.includes(name)) headers.push([name, value]);
  return headers;
}

/** Returns the partitions of a request that have stored their batch. */
function storedOf(sent: readonly [number, Buffer][], error: Error | null): number[] {
  if (error === null) return sent.map(([partition]) => partition);
  if (!(error instanceof ResponseError)) return [];
  const { partitionResponses } = (error.response as produceV7.ProduceResponse).responses[0]!;
  return partitionResponses.filter(({ errorCode }) => errorCode === 0).map(({ index }) => index);
}

/** Returns the innermost errors, which the library nests in `errors` and `cause`. */
function causesOf(error: unknown): unknown[] {
  const { errors = [], cause } = error as { readonly errors?: unknown[]; readonly cause?: unknown };
  const inner = [...errors, cause].filter(Boolean);
  return inner.length === 0 ? [error] : inner.flatMap(causesOf);
}
