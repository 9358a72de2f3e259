import type { BidiStream } from '../../cluster/rpc/bidi-stream.js';
import type { Client } from '../../cluster/rpc/client.js';
import type { Handlers } from '../../cluster/rpc/handler.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { TIMINGS } from '../../common/base/timings.js';
import type { dictService, Response } from './service.js';

type Methods = typeof dictService.methods;

interface SentBatch {
  readonly dueMs: number;
  readonly done: (response: Uint8Array | undefined) => void;
}

interface HostStream {
  readonly stream: BidiStream<readonly Uint8Array[], readonly Response[]>;
  /** The unanswered batches, oldest first. There is more than one only after a link has started a new epoch. */
  readonly unanswered: SentBatch[];
}

/**
 * Keeps one RPC stream to each host, and sends every batch over it at once and only once. A stream that breaks or
 * misses a deadline is dropped with its unanswered batches, and the next batch opens a new one.
 */
export class BatchStreams {
  private readonly client: Client<Methods>;
  private readonly clock: MonotonicClock;
  private readonly streams = new Map<number, HostStream>();

  constructor(client: Client<Methods>, clock: MonotonicClock) {
    this.client = client;
    this.clock = clock;
  }

  /** Sends a batch as `SendBatch` of links.ts describes. */
  send(host: number, batch: Uint8Array, done: SentBatch['done']): void {
    const { stream, unanswered } = this.streams.get(host) ?? this.open(host);
    unanswered.push({ dueMs: this.clock.monotonicMs() + TIMINGS.claimWaitMs, done });
    stream.send([batch]);
  }

  /** Drops the streams whose oldest batch is overdue. */
  tick(): void {
    const nowMs = this.clock.monotonicMs();
    for (const [host, hostStream] of this.streams) {
      const [oldest] = hostStream.unanswered;
      if (oldest !== undefined && oldest.dueMs <= nowMs) this.drop(host, hostStream);
    }
  }

  /** Ends the streams to all hosts except these. Batches that were already sent are still delivered. */
  keepOnly(hosts: readonly number[]): void {
    for (const [host, { stream }] of this.streams) {
      if (hosts.includes(host)) continue;
      this.streams.delete(host);
      stream.end();
    }
  }

  private open(host: number): HostStream {
    const pending: SentBatch[] = [];
    const message = (responses: readonly Response[]): void => {
      for (const response of responses) pending.shift()?.done(response);
    };
    const drop = (): void => this.drop(host, hostStream);
    const stream = this.client.notes.open({ key: String(host) }, { message, ended: drop, failed: drop });
    const hostStream = { stream, unanswered: pending };
    this.streams.set(host, hostStream);
    return hostStream;
  }

  private drop(host: number, hostStream: HostStream): void {
    if (this.streams.get(host) === hostStream) this.streams.delete(host);
    hostStream.stream.cancel();
    for (const { done } of hostStream.unanswered.splice(0)) done(undefined);
  }
}

/** Serves the streams of other hosts. `receive` returns the response to a batch, or undefined if the sender must retry. */
export function batchHandlers(receive: (batch: Uint8Array) => Uint8Array | undefined): Handlers<Methods> {
  return {
    notes: writer => ({
      message(batches) {
        if (!writer.send(batches.map(batch => receive(batch)))) writer.pause();
      },
      writable: () => writer.resume(),
      ended: () => writer.end(),
      // Every batch is answered at once, so an open stream has no work that should delay a shutdown.
      draining: () => writer.end(),
    }),
  };
}
