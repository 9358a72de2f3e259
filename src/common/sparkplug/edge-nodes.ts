/**
 * Decodes a stream of messages, each with the birth that was valid at its place. The stream may have lost messages, and may
 * repeat earlier ones.
 *
 * An edge node's births are forgotten as soon as a later birth may have been lost. The counts of the
 * publisher's thread (message-counts.ts) show a birth that was lost inside the broker. On the edge node's own,
 * unbroken connection they decide alone. Otherwise a gap in the sequence numbers that they do not explain
 * shows a loss before the broker, or on an earlier connection.
 *
 * Certificates supply the births from before the stream's first message of an edge node. They are not used
 * after a loss, because the certificate of the lost birth may have been lost too.
 */

import { LRUCache } from 'lru-cache';
import { bufferOf } from '../base/bytes.js';
import { Birth, type Definition } from './birth.js';
import { PayloadDecoder } from './decode.js';
import type { Counts } from './message-counts.js';
import { type Payload, PayloadError } from './sparkplug.js';
import { birthTopicOf, edgeNodeOf, isBirth, isSequenced, type SparkplugTopic } from './topics.js';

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

export interface Certificate {
  readonly payload: Uint8Array;
  readonly publishedAtMs: number;
}

/** The certificates by the topics of their births. A topic without a certificate has null. */
export type Certificates = ReadonlyMap<string, Certificate | null>;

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
  /** True if a birth had no counts, as at QoS 1. The counts would then not show the loss of the next one. */
  readonly hasUncountedBirth?: true | undefined;
  /** The time of the edge node's first message in the stream, until an NBIRTH or a gap follows. */
  readonly joinedAtMs?: number | undefined;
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

/** A change of one edge node. Sinks store this form as JSON, so it may only gain optional fields. */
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
  private readonly nodes: LRUCache<string, EdgeNode>;
  /** The devices with a new birth, for each edge node that has changed since `takeChanges`. */
  private readonly changed = new Map<string, Set<string> | 'whole'>();

  /** Beyond `bytesMax`, the edge node that has been silent longest is forgotten. */
  constructor(bytesMax = BYTES_MAX) {
    this.nodes = new LRUCache({
      maxSize: bytesMax,
      dispose: (_, key, reason) => {
        if (reason === 'evict') this.changed.set(key, 'whole');
      },
    });
  }

  /** Returns the topics of the births whose certificates `decode` would use for a message. */
  certificatesFor(message: StreamMessage): string[] {
    const { topic } = message;
    if (topic.type !== 'NDATA' && topic.type !== 'DDATA') return [];
    const node = this.nodes.peek(edgeNodeOf(topic));
    const joinedAtMs = node === undefined ? joinTimeOf(message) : node.progress.joinedAtMs;
    if (joinedAtMs === undefined || node?.births.has(topic.device ?? '')) return [];
    return [birthTopicOf({ ...topic, device: undefined }), birthTopicOf(topic)];
  }

  /** `certificates` must have those that `certificatesFor` names. @throws PayloadError. */
  decode(message: StreamMessage, certificates?: Certificates): Payload {
    const { topic, payload, publishedAtMs } = message;
    const node = this.nodes.peek(edgeNodeOf(topic));
    const isNew = node === undefined || isAfter(message, node.progress);
    if (isNew && isSequenced(topic)) return this.decodeNext(message, certificates);
    const valid = isBirth(topic) ? undefined : node?.births.get(topic.device ?? '');
    return new PayloadDecoder(payload).decode(
      valid && (isNew || valid.sinceMs < publishedAtMs) ? valid.birth : undefined,
    );
  }

  /** Even a payload that cannot be decoded takes its place in the sequence, and ends the birth that it replaces. */
  private decodeNext(message: StreamMessage, certificates: Certificates | undefined): Payload {
    const { topic } = message;
    let decoder: PayloadDecoder | undefined;
    let payload: Payload | undefined;
    let isSure: boolean;
    try {
      decoder = new PayloadDecoder(message.payload);
      if (isBirth(topic)) payload = decoder.decode();
    } finally {
      isSure = this.advance(
        message,
        decoder?.seq,
        isBirth(topic) ? Birth.of(payload?.metrics ?? []) : undefined,
      );
    }
    if (certificates !== undefined) this.adopt(message, certificates);
    const node = isSure ? this.nodes.peek(edgeNodeOf(topic)) : undefined;
    return payload ?? decoder.decode(node?.births.get(topic.device ?? '')?.birth);
  }

  /** Takes a birth from its certificate. Without a valid one the birth is empty, and is not asked for again. */
  private adopt(message: StreamMessage, certificates: Certificates): void {
    const wanted = this.certificatesFor(message);
    const key = edgeNodeOf(message.topic);
    const node = this.nodes.peek(key);
    if (wanted.length === 0 || node === undefined) return;
    const [ofNode, own] = wanted.map(topic => certificates.get(topic));
    const joinedAtMs = node.progress.joinedAtMs!;
    // An NBIRTH ends the earlier births of its devices.
    const isValid =
      ofNode && own && ofNode.publishedAtMs <= own.publishedAtMs && own.publishedAtMs < joinedAtMs;
    const birth = isValid ? birthIn(own) : new Birth([]);
    this.learn(message.topic, node, { birth, sinceMs: joinedAtMs - 1 });
    this.keep(key, node);
  }

  private learn(topic: SparkplugTopic, node: EdgeNode, valid: ValidBirth): void {
    const changed = this.changed.get(edgeNodeOf(topic))!;
    addBirth(node, topic.device ?? '', valid);
    if (changed !== 'whole') changed.add(topic.device ?? '');
  }

  /** Returns false if it is unknown whether the births that remain are valid for the message. */
  private advance(message: StreamMessage, seq: number | undefined, birth: Birth | undefined): boolean {
    const { topic, position, isMoved, publishedAtMs, counts } = message;
    const key = edgeNodeOf(topic);
    const known = this.nodes.peek(key);
    const last = known?.progress;
    const order = last === undefined || topic.type === 'NBIRTH' ? 'gap' : orderOf(message, seq, last);
    const isKept = order === 'follows' || (order === 'unknown' && birth === undefined);
    const latestMs = Math.max(last?.latestMs ?? 0, publishedAtMs);
    const kept = isKept ? last : undefined;
    const progress: Progress = {
      position,
      isMoved,
      latestMs,
      seq: isKept ? (seq ?? last!.seq) : seq,
      unnumbered: isKept && seq === undefined ? last!.unnumbered + 1 : 0,
      counts: isKept && order === 'unknown' ? last!.counts : (counts ?? last?.counts),
      hasUncountedBirth: (birth !== undefined && counts === undefined) || kept?.hasUncountedBirth,
      joinedAtMs: last === undefined ? joinTimeOf(message) : kept?.joinedAtMs,
    };
    const node = isKept ? known! : { progress, births: new Map(), bytes: NODE_BYTES };
    const changed = isKept ? (this.changed.get(key) ?? new Set<string>()) : 'whole';
    node.progress = progress;
    this.changed.set(key, changed);
    if (birth !== undefined) this.learn(topic, node, { birth, sinceMs: latestMs });
    this.keep(key, node);
    return order !== 'unknown';
  }

  private keep(key: string, node: EdgeNode): void {
    // The cache would ignore the new size of an object that it has already.
    this.nodes.delete(key);
    this.nodes.set(key, node, { size: node.bytes + 2 * key.length });
    if (!this.nodes.has(key)) this.changed.set(key, 'whole');
  }

  /** Returns the changes since the last call, or with `isSnapshot` all that is known. */
  takeChanges(isSnapshot: boolean): Change[] {
    const { nodes, changed } = this;
    const changes = [...(isSnapshot ? nodes.keys() : changed.keys())].map((edgeNode): Change => {
      const node = nodes.peek(edgeNode);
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
      const known = isWhole ? undefined : this.nodes.peek(edgeNode);
      this.nodes.delete(edgeNode);
      if (progress === undefined) continue;
      const node = { births: new Map(), bytes: NODE_BYTES, ...known, progress };
      for (const [device, sinceMs, definitions] of births)
        addBirth(node, device, { birth: new Birth(definitions), sinceMs });
      this.keep(edgeNode, node);
    }
  }
}

/** Returns the time of an edge node's first message, unless the stream has or has lost a newer birth. */
function joinTimeOf({ topic, counts, publishedAtMs }: StreamMessage): number | undefined {
  const hasLostBirth = counts !== undefined && counts[1] > Number(isBirth(topic));
  return topic.type === 'NBIRTH' || hasLostBirth ? undefined : publishedAtMs;
}

function birthIn({ payload }: Certificate): Birth {
  try {
    return Birth.of(new PayloadDecoder(bufferOf(payload)).decode().metrics);
  } catch (error) {
    if (error instanceof PayloadError) return new Birth([]);
    throw error;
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
  const [connection, births = 0, messages = 0, isDirect] = counts ?? [];
  const before = counts !== undefined && last.counts?.[0] === connection ? last.counts : undefined;
  if (counts !== undefined && births !== (before?.[1] ?? 0) + Number(isBirth(topic))) return 'gap';
  if (before !== undefined && isDirect && !last.hasUncountedBirth) return 'follows';
  if (seq === undefined) return before === undefined ? 'unknown' : 'follows';
  if (last.seq === undefined) return before === undefined ? 'gap' : 'follows';
  const missing = (seq - last.seq - 1 + SEQ_COUNT) % SEQ_COUNT;
  return missing <= last.unnumbered + (before === undefined ? 0 : messages - before[2] - 1)
    ? 'follows'
    : 'gap';
}
