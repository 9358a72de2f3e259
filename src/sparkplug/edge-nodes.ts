/**
 * Decodes a stream of messages, each with the birth that was valid at its place. The stream may have lost messages, and may
 * repeat earlier ones.
 *
 * An edge node's births are forgotten as soon as a later birth may have been lost. The counts of the publisher's thread
 * (message-counts.ts) show a birth that was lost inside the broker. A gap in the sequence numbers that they do not explain
 * shows a loss before the broker, or on an earlier connection.
 */
import { Birth, type Definition } from './birth.js';
import { BoundedMap } from './bounded-map.js';
import { PayloadDecoder } from './decode.js';
import type { Counts } from './message-counts.js';
import type { Payload } from './sparkplug.js';
import { edgeNodeOf, isBirth, isSequenced, type SparkplugTopic } from './topics.js';

export interface StreamMessage {
  readonly topic: SparkplugTopic;
  readonly payload: Buffer;
  readonly publishedAtMs: number;
  /** The position in the stream's queue, which a repetition keeps. */
  readonly position: number;
  /** True for a message that an operator has moved to this position, such as a dead letter. */
  readonly isMoved: boolean;
  readonly counts?: Counts | undefined;
}

/** The place of an edge node's last message. */
interface Progress {
  readonly position: number;
  readonly isMoved: boolean;
  /** The latest time of any message so far. */
  readonly latestMs: number;
  readonly seq?: number | undefined;
  /** The messages since `seq` that had no readable sequence number. */
  readonly unnumbered: number;
  readonly counts?: Counts | undefined;
}

interface ValidBirth {
  readonly birth: Birth;
  /** No message before the birth has a later time. */
  readonly sinceMs: number;
}

interface EdgeNode {
  progress: Progress;
  /** The births by device. The key of the edge node's own is empty. */
  readonly births: Map<string, ValidBirth>;
  bytes: number;
}

/** A change of one edge node. Sinks store this form as JSON, so it must not change. */
export interface Change {
  readonly edgeNode: string;
  /** Undefined if the edge node is forgotten. */
  readonly progress?: Progress | undefined;
  /** True if `births` are all that the edge node has. */
  readonly isWhole: boolean;
  readonly births: readonly (readonly [device: string, sinceMs: number, readonly Definition[]])[];
}

const BYTES_MAX = 128 * 1024 * 1024;
const NODE_BYTES = 600;
const SEQ_COUNT = 256;

export class EdgeNodes {
  private readonly nodes: BoundedMap<EdgeNode>;
  /** The devices with a new birth, for each edge node that has changed since `takeChanges`. */
  private readonly changed = new Map<string, Set<string> | 'whole'>();

  /** Beyond `bytesMax`, the edge node that has been silent longest is forgotten. */
  constructor(bytesMax = BYTES_MAX) {
    this.nodes = new BoundedMap(bytesMax);
  }

  /** @throws PayloadError. */
  decode(message: StreamMessage): Payload {
    const { topic, payload, publishedAtMs } = message;
    const node = this.nodes.get(edgeNodeOf(topic));
    const isNew = node === undefined || isAfter(message, node.progress);
    if (isNew && isSequenced(topic)) return this.decodeNext(message, node);
    const valid = isBirth(topic) ? undefined : node?.births.get(topic.device ?? '');
    return new PayloadDecoder(payload).decode(
      valid && (isNew || valid.sinceMs < publishedAtMs) ? valid.birth : undefined,
    );
  }

  /** Even a payload that cannot be decoded takes its place in the sequence, and ends the birth that it replaces. */
  private decodeNext(message: StreamMessage, known: EdgeNode | undefined): Payload {
    const { topic } = message;
    let decoder: PayloadDecoder | undefined;
    let payload: Payload | undefined;
    try {
      decoder = new PayloadDecoder(message.payload);
      const isSure = known !== undefined && orderOf(message, decoder.seq, known.progress) === 'follows';
      payload = decoder.decode(
        isSure && !isBirth(topic) ? known.births.get(topic.device ?? '')?.birth : undefined,
      );
      return payload;
    } finally {
      this.advance(message, decoder?.seq, isBirth(topic) ? Birth.of(payload?.metrics ?? []) : undefined);
    }
  }

  private advance(message: StreamMessage, seq: number | undefined, birth: Birth | undefined): void {
    const { topic, position, isMoved, publishedAtMs, counts } = message;
    const key = edgeNodeOf(topic);
    const known = this.nodes.get(key);
    const last = known?.progress;
    const order = last === undefined || topic.type === 'NBIRTH' ? 'gap' : orderOf(message, seq, last);
    const isKept = order === 'follows' || (order === 'unknown' && birth === undefined);
    const latestMs = Math.max(last?.latestMs ?? 0, publishedAtMs);
    const progress = {
      position,
      isMoved,
      latestMs,
      seq: isKept ? (seq ?? last!.seq) : seq,
      unnumbered: isKept && seq === undefined ? last!.unnumbered + 1 : 0,
      counts: isKept && order === 'unknown' ? last!.counts : (counts ?? last?.counts),
    };
    const node = isKept ? known! : { progress, births: new Map(), bytes: NODE_BYTES };
    const changed = isKept ? (this.changed.get(key) ?? new Set<string>()) : 'whole';
    node.progress = progress;
    this.changed.set(key, changed);
    if (birth !== undefined) {
      addBirth(node, topic.device ?? '', { birth, sinceMs: latestMs });
      if (changed !== 'whole') changed.add(topic.device ?? '');
    }
    this.keep(key, node);
  }

  private keep(key: string, node: EdgeNode): void {
    for (const forgotten of this.nodes.set(key, node, node.bytes)) this.changed.set(forgotten, 'whole');
  }

  /** Returns the changes since the last call, or with `isSnapshot` all that is known. */
  takeChanges(isSnapshot: boolean): Change[] {
    const { nodes, changed } = this;
    const changes = [...(isSnapshot ? nodes.keys() : changed.keys())].map((edgeNode): Change => {
      const node = nodes.get(edgeNode);
      const devices = isSnapshot ? 'whole' : changed.get(edgeNode)!;
      const births = [...(devices === 'whole' ? (node?.births.keys() ?? []) : devices)].map(device => {
        const { birth, sinceMs } = node!.births.get(device)!;
        return [device, sinceMs, birth.definitions] as const;
      });
      return { edgeNode, progress: node?.progress, isWhole: devices === 'whole', births };
    });
    changed.clear();
    return changes;
  }

  /** Applies a snapshot to a new object, and then the later changes in their order. */
  apply(changes: readonly Change[]): void {
    for (const { edgeNode, progress, isWhole, births } of changes) {
      const known = isWhole ? undefined : this.nodes.get(edgeNode);
      this.nodes.delete(edgeNode);
      if (progress === undefined) continue;
      const node = { births: new Map(), bytes: NODE_BYTES, ...known, progress };
      for (const [device, sinceMs, definitions] of births)
        addBirth(node, device, { birth: new Birth(definitions), sinceMs });
      this.keep(edgeNode, node);
    }
  }
}

function addBirth(node: EdgeNode, device: string, valid: ValidBirth): void {
  const earlier = node.births.get(device);
  node.bytes += valid.birth.bytes + (earlier === undefined ? 2 * device.length : -earlier.birth.bytes);
  node.births.set(device, valid);
}

/**
 * Returns false for a message that the stream may have had before. Positions begin anew in a new queue, and say nothing
 * about a moved message, so a later time suffices too.
 */
function isAfter({ position, isMoved, publishedAtMs }: StreamMessage, last: Progress): boolean {
  if (publishedAtMs > last.latestMs) return true;
  return position > last.position && (!isMoved || (last.isMoved && publishedAtMs === last.latestMs));
}

/** Says whether the births before a message are still valid. It is `unknown` if the message itself cannot tell. */
function orderOf(
  { topic, counts }: StreamMessage,
  seq: number | undefined,
  last: Progress,
): 'follows' | 'gap' | 'unknown' {
  const [connection, births = 0, messages = 0] = counts ?? [];
  const before = counts !== undefined && last.counts?.[0] === connection ? last.counts : undefined;
  if (counts !== undefined && births !== (before?.[1] ?? 0) + Number(isBirth(topic))) return 'gap';
  if (seq === undefined) return before === undefined ? 'unknown' : 'follows';
  if (last.seq === undefined) return before === undefined ? 'gap' : 'follows';
  const missing = (seq - last.seq - 1 + SEQ_COUNT) % SEQ_COUNT;
  return missing <= last.unnumbered + (before === undefined ? 0 : messages - before[2] - 1)
    ? 'follows'
    : 'gap';
}
