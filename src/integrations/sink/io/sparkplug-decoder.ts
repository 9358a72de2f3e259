/** The work of the sink thread for sparkplug-stage.ts. This file loads the protobuf library. */
import { randomUUID } from 'node:crypto';
import { constants, deflateSync, inflateSync } from 'node:zlib';
import { bufferOf } from '../../../common/base/bytes.js';
import {
  type Certificates,
  type Change,
  EdgeNodes,
  type StreamMessage,
} from '../../../common/sparkplug/edge-nodes.js';
import { COUNTS_PROPERTY, parseCounts } from '../../../common/sparkplug/message-counts.js';
import type { Metric } from '../../../common/sparkplug/sparkplug.js';
import { edgeNodeOf, isBirth, NAMESPACE, parseTopic } from '../../../common/sparkplug/topics.js';
import { decodeBatch, type SinkRecord } from '../../connector/sink-record.js';
import type { Checkpoint, Decoded, DecodeRequest } from '../sparkplug-stage.js';
import { rowsOf } from './postgres-metrics.js';

/** A checkpoint is this object as JSON, compressed. Later releases read it, so it must not change. */
interface StoredCheckpoint {
  readonly id: string;
  /** The id of the checkpoint before. It tells changes from those that were stored twice, or by a sink that was replaced. */
  readonly after?: string | undefined;
  readonly changes: readonly Change[];
}

type Result = Decoded['results'][number];

/** A request ends after the message that exceeds this much JSON. */
const JSON_LENGTH_MAX = 4 * 1024 * 1024;
/** A result asks for the certificates of at most this many messages. */
const LOOKAHEAD = 256;
/** A snapshot follows after `count` changes, or when they reach `factor` times the last snapshot's size. */
const CHANGES_PER_SNAPSHOT = { factor: 4, count: 10_000 };
const NO_SPARKPLUG_TOPIC =
  'the topic is not spBv1.0/GROUP/TYPE/EDGE_NODE, with a device for the types that begin with D';

export class SparkplugDecoder {
  private readonly form: 'json' | 'rows';
  private readonly nodes = new EdgeNodes();
  private lastId: string | undefined;
  /** The changes that may follow before the next snapshot. The first checkpoint is a snapshot. */
  private left = { bytes: 0, count: 0 };

  constructor(form: 'json' | 'rows', restored: readonly Checkpoint[]) {
    this.form = form;
    let lastId: string | undefined;
    for (const { isSnapshot, bytes } of restored) {
      const stored = parse(bytes);
      if (stored === undefined || (!isSnapshot && stored.after !== lastId)) continue;
      this.nodes.apply(stored.changes);
      lastId = stored.id;
    }
  }

  decode({ batch, places, checkpoint, certificates }: DecodeRequest): Decoded {
    const records = decodeBatch(bufferOf(batch), '', '', () => 0);
    const messages = records.map((record, at) => messageOf(record, places[at]!));
    const needsOf = (message: StreamMessage | undefined) =>
      message && certificates ? this.nodes.certificatesFor(message) : [];
    const results: Result[] = [];
    const lacksBirth = new Map<string, boolean>();
    let length = 0;
    for (const [at, message] of messages.entries()) {
      if (length > JSON_LENGTH_MAX || needsOf(message).some(topic => !certificates!.has(topic))) break;
      results.push(
        message ? this.resultOf(message, certificates, lacksBirth) : this.resultOfOther(records[at]!),
      );
      length += results.at(-1)!.json?.length ?? 0;
    }
    return {
      results,
      lacksBirth,
      wanted: [...new Set(messages.slice(results.length, results.length + LOOKAHEAD).flatMap(needsOf))],
      checkpoint: checkpoint && this.checkpoint(checkpoint === 'snapshot'),
    };
  }

  private resultOfOther({ topic }: SinkRecord): Result {
    if (!topic.startsWith(`${NAMESPACE}STATE/`)) return { error: NO_SPARKPLUG_TOPIC };
    return this.form === 'rows' ? { json: '[]' } : {};
  }

  private resultOf(
    message: StreamMessage,
    certificates: Certificates | undefined,
    lacksBirth: Map<string, boolean>,
  ): Result {
    const { topic, isMoved } = message;
    try {
      const payload = this.nodes.decode(message, certificates);
      const isLacking = topic.type.endsWith('DATA') && payload.metrics.some(needsBirth);
      const isSettled = isBirth(topic) || topic.type === 'NDEATH';
      if (!isMoved && (isLacking || isSettled)) lacksBirth.set(edgeNodeOf(topic), isLacking);
      return { json: this.form === 'rows' ? rowsOf(payload, topic) : JSON.stringify(payload) };
    } catch (error) {
      return { error: (error as Error).message };
    }
  }

  private checkpoint(isForced: boolean): Checkpoint {
    const { left, lastId: after } = this;
    const isSnapshot = isForced || left.bytes <= 0 || left.count <= 0;
    const id = (this.lastId = randomUUID());
    const stored: StoredCheckpoint = { id, after, changes: this.nodes.takeChanges(isSnapshot) };
    const bytes = deflateSync(JSON.stringify(stored), { level: constants.Z_BEST_SPEED });
    const { factor, count } = CHANGES_PER_SNAPSHOT;
    this.left = isSnapshot
      ? { bytes: factor * bytes.length, count }
      : { bytes: left.bytes - bytes.length, count: left.count - 1 };
    return { isSnapshot, bytes };
  }
}

function messageOf(record: SinkRecord, place: DecodeRequest['places'][number]): StreamMessage | undefined {
  const topic = parseTopic(record.topic);
  const [name, text] = record.properties.userProperties?.[0] ?? [];
  const counts = name === COUNTS_PROPERTY ? parseCounts(text!) : undefined;
  return topic && { ...place, topic, counts, payload: record.payload, publishedAtMs: record.timestamp };
}

function needsBirth({ name, type, declaredType, value }: Metric): boolean {
  return name === undefined || (value !== null && (type ?? declaredType) === undefined);
}

/** An operator can make the session collect other messages, which must not stop the sink. */
function parse(bytes: Uint8Array): StoredCheckpoint | undefined {
  try {
    return JSON.parse(inflateSync(bytes).toString());
  } catch {
    return undefined;
  }
}
