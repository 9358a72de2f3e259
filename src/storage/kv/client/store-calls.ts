import type { BidiStream } from '../../../cluster/rpc/bidi-stream.js';
import type { Client } from '../../../cluster/rpc/client.js';
import type { RpcFailure } from '../../../cluster/rpc/failure.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import type { Outcome } from '../replicated/commands.js';
import type { AttemptResponse } from './attempt-codec.js';
import { readResponse, writeAttempt } from './attempt-codec.js';
import type { Attempt, ClientWire } from './client.js';
import { type kvService, serverIdOf } from './service.js';

type KvRpc = Client<typeof kvService.methods>;

/** Receives the responses to attempts, and learns of their loss. `KvClient` implements it. */
export interface ResponseSink {
  onResponse(
    store: number,
    sequence: number,
    outcome: Outcome,
    output: Uint8Array,
    locations: AttemptResponse['locations'],
  ): void;
  lost(store: number, mayHaveArrived: (sequence: number) => boolean): void;
}

interface Batch {
  readonly bytes: Uint8Array;
  /** The sequence numbers of the attempts in the batch. */
  readonly numbers: ReadonlySet<number>;
}

interface Link {
  readonly store: number;
  readonly stream: BidiStream<Uint8Array, Uint8Array>;
  /** The encoded attempts of the current turn. */
  readonly batch: VarintWriter;
  numbers: Set<number>;
  /** The batches that wait for space in the stream, oldest first. */
  waiting: Batch[];
  /** The number of unanswered attempts. */
  open: number;
  isFull: boolean;
}

/** At most this many attempts to one store may be unanswered. `send` rejects further ones. */
export const OPEN_MAX = 8192;
/** A batch that exceeds this size takes no more attempts. */
const BATCH_BYTES_MAX = 256 * 1024;
/** `send` rejects attempts while this many batches wait for space in the stream. */
const WAITING_MAX = 16;

/**
 * Carries the attempts of one `KvClient` over one stream per store, which is opened on demand and reopened after a
 * failure. A turn's attempts are sent in one message. Answers may arrive in any order, so a range without a quorum
 * delays no other range.
 */
export class StoreCalls implements ClientWire {
  private readonly rpc: KvRpc;
  private readonly session: number;
  private readonly soon: (run: () => void) => void;
  private readonly links = new Map<number, Link>();
  private isScheduled = false;
  sink: ResponseSink | undefined;

  /** `soon` runs a callback once, after the current turn of the event loop. */
  constructor(rpc: KvRpc, session: number, soon: (run: () => void) => void) {
    this.rpc = rpc;
    this.session = session;
    this.soon = soon;
  }

  send(store: number, attempt: Attempt): boolean {
    const link = this.links.get(store) ?? this.open(store);
    if (link.open >= OPEN_MAX || link.waiting.length >= WAITING_MAX) return false;
    if (link.numbers.size === 0) link.batch.reset().number(this.session);
    writeAttempt(link.batch, attempt);
    link.numbers.add(attempt.sequence);
    link.open++;
    if (link.batch.length > BATCH_BYTES_MAX) pack(link);
    if (!this.isScheduled) {
      this.isScheduled = true;
      this.soon(() => this.flush());
    }
    return true;
  }

  private open(store: number): Link {
    const stream = this.rpc.calls.open(
      { key: serverIdOf(store) },
      {
        message: bytes => this.onResponses(link, bytes),
        writable: () => {
          link.isFull = false;
          sendWaiting(link);
        },
        ended: () => this.over(link, true),
        failed: failure => this.over(link, mayHaveReachedServer(failure)),
      },
    );
    const link: Link = {
      store,
      stream,
      batch: new VarintWriter(1024),
      numbers: new Set<number>(),
      waiting: [],
      open: 0,
      isFull: false,
    };
    this.links.set(store, link);
    return link;
  }

  private flush(): void {
    this.isScheduled = false;
    for (const link of this.links.values()) {
      pack(link);
      sendWaiting(link);
    }
  }

  private onResponses(link: Link, bytes: Uint8Array): void {
    const reader = new VarintReader(bytes);
    while (reader.remaining > 0) {
      const response = readResponse(reader);
      if (response === undefined) {
        // After a malformed answer, the rest of the stream cannot be parsed.
        link.stream.cancel();
        this.over(link, true);
        return;
      }
      link.open--;
      const { sequence, outcome, output, locations } = response;
      this.sink?.onResponse(link.store, sequence, outcome, output, locations);
    }
  }

  private over(link: Link, mayHaveArrived: boolean): void {
    if (this.links.get(link.store) !== link) return;
    this.links.delete(link.store);
    const isHere = (sequence: number) =>
      link.numbers.has(sequence) || link.waiting.some(({ numbers }) => numbers.has(sequence));
    this.sink?.lost(link.store, sequence => mayHaveArrived && !isHere(sequence));
  }

  /** Closes all streams, and reports the attempts in flight as lost. */
  close(): void {
    for (const link of [...this.links.values()]) {
      link.stream.cancel();
      this.over(link, true);
    }
  }
}

function pack(link: Link): void {
  if (link.numbers.size === 0) return;
  link.waiting.push({ bytes: link.batch.copy(), numbers: link.numbers });
  link.numbers = new Set();
}

function sendWaiting(link: Link): void {
  while (link.waiting.length > 0 && !link.isFull)
    link.isFull = !link.stream.send(link.waiting.shift()!.bytes);
}

function mayHaveReachedServer({ kind }: RpcFailure): boolean {
  return kind !== 'unavailable' && kind !== 'server-not-found' && kind !== 'throttled';
}
