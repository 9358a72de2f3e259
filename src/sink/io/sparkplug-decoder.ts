/** The work of the sink thread for sparkplug-stage.ts. This file loads the protobuf library. */
import { randomUUID } from 'node:crypto';
import { constants, deflateSync, inflateSync } from 'node:zlib';
import { bufferOf } from '../../base/bytes.js';
import { decodeBatch, type SinkRecord } from '../../connector/sink-record.js';
import { type Change, EdgeNodes } from '../../sparkplug/edge-nodes.js';
import { COUNTS_PROPERTY, parseCounts } from '../../sparkplug/message-counts.js';
import { edgeNodeOf, NAMESPACE, parseTopic } from '../../sparkplug/topics.js';
import type { Checkpoint, Decoded, DecodeRequest } from '../sparkplug-stage.js';
import { rowsOf } from './postgres-metrics.js';

/** A checkpoint is this object as JSON, compressed. Later releases read it, so it must not change. */
interface StoredCheckpoint {
  readonly id: string;
  /** The id of the checkpoint before. It tells changes from those that were stored twice, or by a sink that was replaced. */
  readonly after?: string | undefined;
  readonly changes: readonly Change[];
}

/** A request ends after the message that exceeds this much JSON. */
const JSON_LENGTH_MAX = 4 * 1024 * 1024;
/** A snapshot follows when the changes since the last one are this many times as large, or this many. */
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

  decode({ batch, places, checkpoint }: DecodeRequest): Decoded {
    const results: Decoded['results'][number][] = [];
    const unknown = new Set<string>();
    let length = 0;
    for (const record of decodeBatch(bufferOf(batch), '', '', () => 0)) {
      if (length > JSON_LENGTH_MAX) break;
      results.push(this.resultOf(record, places[results.length]!, unknown));
      length += results.at(-1)!.json?.length ?? 0;
    }
    return {
      results,
      unknown: [...unknown],
      checkpoint: checkpoint && this.checkpoint(checkpoint === 'snapshot'),
    };
  }

  private resultOf(
    record: SinkRecord,
    place: DecodeRequest['places'][number],
    unknown: Set<string>,
  ): Decoded['results'][number] {
    const topic = parseTopic(record.topic);
    const isRows = this.form === 'rows';
    if (topic === undefined) {
      if (!record.topic.startsWith(`${NAMESPACE}STATE/`)) return { error: NO_SPARKPLUG_TOPIC };
      return isRows ? { json: '[]' } : {};
    }
    const [name, text] = record.properties.userProperties?.[0] ?? [];
    const counts = name === COUNTS_PROPERTY ? parseCounts(text!) : undefined;
    try {
      const payload = this.nodes.decode({
        ...place,
        topic,
        counts,
        payload: record.payload,
        publishedAtMs: record.timestamp,
      });
      if (payload.metrics.some(one => one.name === undefined)) unknown.add(edgeNodeOf(topic));
      return { json: isRows ? rowsOf(payload) : JSON.stringify(payload) };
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

/** An operator can make the session collect other messages, which must not stop the sink. */
function parse(bytes: Uint8Array): StoredCheckpoint | undefined {
  try {
    return JSON.parse(inflateSync(bytes).toString());
  } catch {
    return undefined;
  }
}
