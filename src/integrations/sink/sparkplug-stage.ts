/**
 * Stands between the session and the sink of a bridge with `sparkplug`, and has the sink thread decode each message once, in
 * the order of the queue (io/sparkplug-decoder.ts). Repeated batches and probes therefore keep their names.
 *
 * The decoder's births must survive with the queue. A checkpoint has their changes up to one message. It is stored when the
 * sink has finished all messages up to that one, and only then are those acknowledged. The next connection of the session
 * begins with the stored checkpoints, which are thus never older than its first message.
 */
import { Fifo } from '../../common/base/fifo.js';
import type { Certificates } from '../../common/sparkplug/edge-nodes.js';
import { encodeBatch } from '../connector/sink-record.js';
import type { Sink, SinkMessage } from './sink.js';

export interface Checkpoint {
  /** A snapshot replaces all earlier checkpoints. */
  readonly isSnapshot: boolean;
  readonly bytes: Uint8Array;
}

export interface DecodeRequest {
  /** The stored checkpoints, oldest first. Only the first request of a connection has them. */
  readonly restored: readonly Checkpoint[] | undefined;
  readonly batch: Uint8Array;
  readonly places: readonly { readonly position: number; readonly isMoved: boolean }[];
  /** The certificates that the last result has asked for. Undefined if the tenant keeps none. */
  readonly certificates: Certificates | undefined;
  /** Asks for a checkpoint after the last decoded message. */
  readonly checkpoint: 'any' | 'snapshot' | undefined;
}

export interface Decoded {
  /** The result of each message from the first, as far as the output has room. One without JSON is written as it is. */
  readonly results: readonly { readonly json?: string; readonly error?: string }[];
  readonly checkpoint: Checkpoint | undefined;
  /** Is true for a `GROUP/EDGE_NODE` whose data lacks a birth, and false after its birth or death. */
  readonly lacksBirth: ReadonlyMap<string, boolean>;
  /** The topics of the births whose certificates the remaining messages need, the most urgent first. */
  readonly wanted: readonly string[];
}

export interface SparkplugStageOptions {
  readonly sink: Pick<Sink, 'isFull' | 'push' | 'reject'>;
  decode(request: DecodeRequest): Promise<Decoded>;
  /** Resolves with the stored checkpoints. */
  load(isWanted: () => boolean): Promise<readonly Checkpoint[]>;
  /** Resolves with false if the store has no room. The messages are then acknowledged nevertheless, which makes room. */
  save(checkpoint: Checkpoint, isWanted: () => boolean): Promise<boolean>;
  /** Asks for a call of `flush` at the end of the turn. */
  flushSoon(): void;
  /** Called when the stage is no longer full. */
  resume(): void;
  /** Reads at least the first two certificates. Resolves with undefined if the tenant keeps none. */
  readCertificates(birthTopics: readonly string[]): Promise<Certificates | undefined>;
  onEdgeNode(edgeNode: string, lacksBirth: boolean): void;
  /** Called if reading or decoding has failed. The session must connect again, with a new stage. */
  onFailed(reason: string): void;
}

/** The messages between two checkpoints. */
interface Segment {
  readonly acknowledgements: (() => void)[];
  unfinished: number;
  checkpoint?: Checkpoint | undefined;
}

const BATCH_MESSAGES_MAX = 2_000;
const BATCH_BYTES_MAX = 1024 * 1024;
/** After a checkpoint was refused, a snapshot follows this many ticks later. */
const SNAPSHOT_TICKS = 100;

/** Serves one connection of the session. */
export class SparkplugStage {
  private readonly options: SparkplugStageOptions;
  private readonly waiting = new Fifo<SinkMessage>();
  private waitingBytes = 0;
  private open: Segment = { acknowledgements: [], unfinished: 0 };
  /** The segment that has its checkpoint, and is not acknowledged yet. */
  private closed: Segment | undefined;
  private wanted: readonly string[] = [];
  private isCheckpointDue = false;
  private ticksToSnapshot = Number.POSITIVE_INFINITY;
  private isRestored = false;
  private isDecoding = false;
  private isEnded = false;

  constructor(options: SparkplugStageOptions) {
    this.options = options;
  }

  get isFull(): boolean {
    return this.waitingBytes >= 2 * BATCH_BYTES_MAX;
  }

  push(message: SinkMessage): void {
    this.waiting.push(message);
    this.waitingBytes += message.publication.costBytes;
    if (this.waiting.length === 1) this.options.flushSoon();
  }

  /** Call it ten times a second, which is also the rate of checkpoints under a light load. */
  tick(): void {
    this.isCheckpointDue = true;
    this.ticksToSnapshot--;
    this.flush();
  }

  flush(): void {
    if (this.isDecoding || this.isEnded) return;
    const { open, closed, waiting, options } = this;
    const takes = waiting.length > 0 && !options.sink.isFull;
    const closes =
      closed === undefined && open.acknowledgements.length >= (this.isCheckpointDue ? 1 : BATCH_MESSAGES_MAX);
    if (!takes && !closes) return;
    this.isDecoding = true;
    this.decode(takes, closes).then(
      () => {
        this.isDecoding = false;
        this.flush();
      },
      (error: Error) => this.isEnded || options.onFailed(error.message),
    );
  }

  end(): void {
    this.isEnded = true;
  }

  private readonly isWanted = (): boolean => !this.isEnded;

  private async decode(takes: boolean, closes: boolean): Promise<void> {
    const { options } = this;
    const restored = this.isRestored ? undefined : await options.load(this.isWanted);
    const certificates = await options.readCertificates(takes ? this.wanted : []);
    if (this.isEnded) return;
    this.isRestored = true;
    const checkpoint = !closes ? undefined : this.ticksToSnapshot > 0 ? 'any' : 'snapshot';
    const decoded = await options.decode({
      restored,
      certificates,
      checkpoint,
      ...this.nextBatch(takes ? BATCH_MESSAGES_MAX : 0),
    });
    if (this.isEnded) return;
    for (const result of decoded.results) this.pass(this.waiting.shift()!, result);
    for (const [edgeNode, lacksBirth] of decoded.lacksBirth) options.onEdgeNode(edgeNode, lacksBirth);
    this.wanted = decoded.wanted;
    if (decoded.checkpoint !== undefined) this.close(decoded.checkpoint);
    if (!this.isFull) options.resume();
  }

  private nextBatch(messagesMax: number): Pick<DecodeRequest, 'batch' | 'places'> {
    const { waiting } = this;
    const messages: SinkMessage[] = [];
    let bytes = 0;
    while (messages.length < Math.min(messagesMax, waiting.length) && bytes < BATCH_BYTES_MAX) {
      messages.push(waiting.at(messages.length)!);
      bytes += messages.at(-1)!.publication.costBytes;
    }
    return {
      batch: encodeBatch(
        messages.map(({ publication, seq }) => ({ publication, number: seq })),
        bytes,
      ),
      places: messages.map(({ seq, id }) => ({ position: seq, isMoved: id !== undefined })),
    };
  }

  private pass(message: SinkMessage, { json, error }: Decoded['results'][number]): void {
    const { open: segment, options } = this;
    const { publication, seq, id, acknowledge } = message;
    this.waitingBytes -= publication.costBytes;
    segment.acknowledgements.push(acknowledge);
    segment.unfinished++;
    const finish = () => {
      if (--segment.unfinished === 0 && segment === this.closed) void this.save(segment);
    };
    const passed = { publication, seq, id, json, acknowledge: finish };
    if (error === undefined) options.sink.push(passed);
    else options.sink.reject(passed, error);
  }

  private close(checkpoint: Checkpoint): void {
    const segment = (this.closed = this.open);
    segment.checkpoint = checkpoint;
    this.open = { acknowledgements: [], unfinished: 0 };
    this.isCheckpointDue = false;
    if (checkpoint.isSnapshot) this.ticksToSnapshot = Number.POSITIVE_INFINITY;
    if (segment.unfinished === 0) void this.save(segment);
  }

  private async save({ checkpoint, acknowledgements }: Segment): Promise<void> {
    const isSaved = await this.options.save(checkpoint!, this.isWanted);
    if (this.isEnded) return;
    if (!isSaved) this.ticksToSnapshot = Math.min(this.ticksToSnapshot, SNAPSHOT_TICKS);
    for (const acknowledge of acknowledgements) acknowledge();
    this.closed = undefined;
    this.flush();
  }
}
