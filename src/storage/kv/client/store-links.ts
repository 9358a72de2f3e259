import type { BidiStream } from '../../../cluster/rpc/bidi-stream.js';
import type { Client } from '../../../cluster/rpc/client.js';
import { type kvService, serverIdOf } from './service.js';

type KvRpc = Client<typeof kvService.methods>;

interface Link {
  readonly stream: BidiStream<Uint8Array, Uint8Array>;
  isFull: boolean;
  /** The frames that wait for space in the stream, oldest first. */
  waiting: Uint8Array[];
  waitingBytes: number;
}

/** A link queues at most this many bytes, which is enough for the send windows of snapshots and appends. */
const WAITING_BYTES_MAX = 8 * 1024 * 1024;

/**
 * Sends frames to other stores over one stream each, which is opened on demand and reopened after a failure. Frames
 * queue while the stream is full, because a single snapshot chunk can fill it. Frames beyond `WAITING_BYTES_MAX` are
 * dropped and counted, which is safe because the senders resend what matters. `onUnreachable` is called once for each
 * stream that breaks.
 */
export class StoreLinks {
  private readonly rpc: KvRpc;
  private readonly onUnreachable: (store: number) => void;
  private readonly links = new Map<number, Link>();
  /** The number of frames dropped since the start. */
  dropped = 0;

  /** `onUnreachable` is never called from within `send`. */
  constructor(rpc: KvRpc, onUnreachable: (store: number) => void) {
    this.rpc = rpc;
    this.onUnreachable = onUnreachable;
  }

  /** Sends or queues a frame without copying it. */
  send(store: number, frame: Uint8Array): void {
    const link = this.links.get(store) ?? this.open(store);
    if (!link.isFull) link.isFull = !link.stream.send(frame);
    else if (link.waitingBytes + frame.length > WAITING_BYTES_MAX) this.dropped++;
    else {
      link.waiting.push(frame);
      link.waitingBytes += frame.length;
    }
  }

  private open(store: number): Link {
    const over = () => {
      if (this.links.get(store) !== link) return;
      this.links.delete(store);
      this.onUnreachable(store);
    };
    const stream = this.rpc.frames.open(
      { key: serverIdOf(store) },
      {
        message: () => undefined,
        writable: () => sendWaiting(link),
        ended: over,
        failed: over,
      },
    );
    const link: Link = { stream, isFull: false, waiting: [], waitingBytes: 0 };
    this.links.set(store, link);
    return link;
  }

  close(): void {
    for (const { stream } of this.links.values()) stream.cancel();
    this.links.clear();
  }
}

function sendWaiting(link: Link): void {
  link.isFull = false;
  let count = 0;
  while (count < link.waiting.length && !link.isFull) {
    const frame = link.waiting[count++]!;
    link.waitingBytes -= frame.length;
    link.isFull = !link.stream.send(frame);
  }
  link.waiting.splice(0, count);
}
