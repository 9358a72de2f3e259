import { performance } from 'node:perf_hooks';
import { getHeapStatistics } from 'node:v8';
import { ByteWriter } from '../../../common/base/bytes.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { residentBytes } from '../../../common/base/io/resident-memory.js';
import { packageVersion } from '../../../common/base/io/version.js';
import {
  BYTES_RECEIVED,
  BYTES_SENT,
  CONNECTIONS,
  type CounterBlock,
  DELIVERIES,
  DELIVERY_BYTES,
  DROP,
  DROPS,
  LISTENER_EVENTS,
  PACKETS_RECEIVED,
  PACKETS_SENT,
  PUBLISH_BYTES,
  PUBLISHES,
  QUEUED,
  QUEUED_BYTES,
  RETAINED,
  RETAINED_BYTES,
  SESSIONS,
  SHARED_SUBSCRIPTIONS,
  SUBSCRIPTIONS,
  TRANSPORT_INDEX,
  total,
} from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { OP } from '../../../common/contract/contract.js';
import { Message } from '../../../common/contract/message.js';
import { writePublish } from '../../../common/contract/shard.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { LOAD_WINDOWS, Load } from './load.js';

const PACKET_TYPES = 16;
const CONNECT = 1;
const QOS_LEVELS = 3;
const TRANSPORTS = Object.keys(TRANSPORT_INDEX).length;
const LISTENER_EVENT_KINDS = 4;
const MINUTE_MS = 60_000;

type Value = readonly [topic: string, value: string | number];

/** The counters since the start. Each has a `topic` for its total, a `load` name for its averages, or both. */
const COUNTS: readonly { topic?: string; load?: string; of(blocks: readonly CounterBlock[]): number }[] = [
  {
    topic: 'messages/received',
    load: 'messages/received',
    of: blocks => total(blocks, PACKETS_RECEIVED, PACKET_TYPES),
  },
  { topic: 'messages/sent', load: 'messages/sent', of: blocks => total(blocks, PACKETS_SENT, PACKET_TYPES) },
  {
    topic: 'publish/messages/received',
    load: 'publish/received',
    of: blocks => total(blocks, PUBLISHES, QOS_LEVELS),
  },
  {
    topic: 'publish/messages/sent',
    load: 'publish/sent',
    of: blocks => total(blocks, DELIVERIES, QOS_LEVELS),
  },
  // Counts drops caused by a full queue or a slow consumer.
  {
    topic: 'publish/messages/dropped',
    load: 'publish/dropped',
    of: blocks => total(blocks, DROPS + DROP.QUEUE_FULL) + total(blocks, DROPS + DROP.SLOW_CONSUMER),
  },
  { topic: 'publish/bytes/received', of: blocks => total(blocks, PUBLISH_BYTES) },
  { topic: 'publish/bytes/sent', of: blocks => total(blocks, DELIVERY_BYTES) },
  {
    topic: 'bytes/received',
    load: 'bytes/received',
    of: blocks => total(blocks, BYTES_RECEIVED, PACKET_TYPES),
  },
  { topic: 'bytes/sent', load: 'bytes/sent', of: blocks => total(blocks, BYTES_SENT, PACKET_TYPES) },
  { load: 'connections', of: blocks => total(blocks, PACKETS_RECEIVED + CONNECT) },
  { load: 'sockets', of: socketsOf },
];

function socketsOf(blocks: readonly CounterBlock[]): number {
  let sockets = 0;
  for (const transport of Object.values(TRANSPORT_INDEX))
    sockets += total(blocks, LISTENER_EVENTS + transport * LISTENER_EVENT_KINDS);
  return sockets;
}

/** Publishes the `$SYS` topics now and every `intervalSeconds`. An interval of 0 turns them off. */
export function announceSys(
  intervalSeconds: number,
  blocks: readonly CounterBlock[],
  send: (bytes: Uint8Array, end: number) => void,
  clusterMs: () => number,
): Closable {
  if (intervalSeconds === 0) return { close: () => undefined };
  const topics = new SysTopics(packageVersion(), performance.now());
  const publish = () => topics.publish(blocks, performance.now(), send, clusterMs());
  publish();
  return everyTick(intervalSeconds * 1000, publish);
}

/**
 * Publishes the node's statistics under `$SYS/broker/` as retained messages of the default tenant. Names and meanings
 * follow mosquitto(8), except for `sessions/persistent` and `memory/resident`, which only ShoalMQ has.
 */
export class SysTopics {
  private readonly writer = new ByteWriter(256);
  private readonly message = new Message();
  private readonly startedMs: number;
  private readonly version: string;
  private readonly loads: Load[] = [];
  private sampledMs: number;
  private connectedPeak = 0;
  private heapPeak = 0;

  /** All times must come from a monotonic clock. */
  constructor(version: string, nowMs: number) {
    this.version = version;
    this.startedMs = nowMs;
    this.sampledMs = nowMs;
  }

  /** Hands one frame per topic to `send`; the bytes are valid during the call. */
  publish(
    blocks: readonly CounterBlock[],
    nowMs: number,
    send: (bytes: Uint8Array, end: number) => void,
    publishedAtMs = 0,
  ): void {
    const { message, writer } = this;
    for (const [topic, value] of [...this.states(blocks, nowMs), ...this.counts(blocks, nowMs)]) {
      message.qos = 0;
      message.retain = true;
      message.publishedAtMs = publishedAtMs;
      message.topic = Buffer.from(`$SYS/broker/${topic}`);
      message.payload = Buffer.from(String(value));
      writePublish(writer.reset().u8(OP.SHARD_ANNOUNCE).u32(0), DEFAULT_TENANT, message);
      send(writer.bytes, writer.length);
    }
  }

  private states(blocks: readonly CounterBlock[], nowMs: number): Value[] {
    const connected = total(blocks, CONNECTIONS, TRANSPORTS);
    const disconnected = total(blocks, SESSIONS + 2);
    const retained = total(blocks, RETAINED);
    const stored = retained + total(blocks, QUEUED);
    const [heapUsed, rss] = [getHeapStatistics().used_heap_size, residentBytes()];
    this.connectedPeak = Math.max(this.connectedPeak, connected);
    this.heapPeak = Math.max(this.heapPeak, heapUsed);
    return [
      ['version', `ShoalMQ ${this.version}`],
      ['uptime', `${Math.floor((nowMs - this.startedMs) / 1000)} seconds`],
      ['clients/connected', connected],
      ['clients/disconnected', disconnected],
      ['clients/active', connected],
      ['clients/inactive', disconnected],
      ['clients/total', connected + disconnected],
      ['clients/maximum', this.connectedPeak],
      ['sessions/persistent', total(blocks, SESSIONS + 1)],
      ['subscriptions/count', total(blocks, SUBSCRIPTIONS)],
      ['shared_subscriptions/count', total(blocks, SHARED_SUBSCRIPTIONS)],
      ['retained messages/count', retained],
      ['messages/stored', stored],
      ['store/messages/count', stored],
      ['store/messages/bytes', total(blocks, RETAINED_BYTES) + total(blocks, QUEUED_BYTES)],
      ['heap/current', heapUsed],
      ['heap/maximum', this.heapPeak],
      ['memory/resident', rss],
    ];
  }

  private counts(blocks: readonly CounterBlock[], nowMs: number): Value[] {
    const minutes = (nowMs - this.sampledMs) / MINUTE_MS;
    this.sampledMs = nowMs;
    const values: Value[] = [];
    for (const [index, { topic, load, of }] of COUNTS.entries()) {
      const count = of(blocks);
      if (topic !== undefined) values.push([topic, count]);
      if (load === undefined) continue;
      this.loads[index] ??= new Load();
      const averages = this.loads[index].update(count, minutes);
      for (const [at, window] of LOAD_WINDOWS.entries())
        values.push([`load/${load}/${window}min`, averages[at]!.toFixed(2)]);
    }
    return values;
  }
}
