import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { duplicate } from '../../../common/base/word-copy.js';
import { copyOf } from '../keys.js';
import type { Boundary } from '../kv.js';
import type { EntryHolder } from '../replicated/entry-memory.js';
import type { RaftStore } from '../replicated/raft-store.js';

/**
 * The messages between a gateway and the store that serves it.
 * A span is two blobs.
 */
export const GATEWAY_MESSAGE = {
  /** Asks which ranges hold a span (range-directory.ts). Layout: span. */
  LOCATE: 1,
  /** Tells where ranges are. Layout: any number of locations. */
  LOCATIONS: 2,
  /** Layout: u53 call, u8 kind, u8 READ_MODE, span, body (range-reads.ts). */
  READ: 3,
  /** Layout: u53 call, u8 isServed, and if so the range's boundary and the body. */
  READ_RESPONSE: 4,
  /** Layout: the fields of `Address` and of `Entry` (proposal-server.ts). */
  PROPOSE: 5,
  /** Layout: u53 session, u53 sequence, u8 OUTCOME, output. */
  OUTCOME: 6,
  /** PULL, PUSH and PULL_ENDED are described in inbox/push/pull-server.ts. */
  PULL: 7,
  PUSH: 8,
  PULL_ENDED: 9,
} as const;
export type GatewayKind = (typeof GATEWAY_MESSAGE)[keyof typeof GATEWAY_MESSAGE];

/** Handles a message from the store `from`. The handler may keep the bytes, but those of PROPOSE lie in the store's `EntryMemory`. */
export type GatewayHandler = (from: number, body: ByteReader) => void;

interface Received {
  readonly from: number;
  readonly kind: GatewayKind;
  readonly body: Uint8Array;
}

/**
 * Carries gateway messages between stores, inside their Raft frames (replicated/frames.ts). Like those, a message may
 * be lost, repeated or overtaken. A store may also send to itself. Handlers run only in `deliver`, between
 * transactions.
 */
export class GatewayWire implements EntryHolder {
  private readonly store: RaftStore;
  private readonly handlers: GatewayHandler[] = [];
  private readonly writer = new ByteWriter(4096);
  private received: Received[] = [];
  private hasUnsent = false;

  constructor(store: RaftStore) {
    this.store = store;
    store.memory.holders.push(this);
    store.onGatewayItem = (from, kind, lent) => {
      const body = kind === GATEWAY_MESSAGE.PROPOSE ? store.memory.copyOf(lent) : duplicate(lent);
      this.received.push({ from, kind: kind as GatewayKind, body });
    };
  }

  listBuffers(used: Set<ArrayBufferLike>): void {
    for (const { body } of this.received) used.add(body.buffer);
  }

  on(kind: GatewayKind, handler: GatewayHandler): void {
    this.handlers[kind] = handler;
  }

  /** Starts a message. The caller writes its body and then calls `send`. */
  begin(): ByteWriter {
    return this.writer.reset();
  }

  send(to: number, kind: GatewayKind, body: ByteWriter = this.writer): void {
    if (to === this.store.id) {
      this.received.push({ from: to, kind, body: body.copy() });
      return;
    }
    this.store.sendGatewayItem(to, kind, body.view());
    this.hasUnsent = true;
  }

  /** True if messages wait for `deliver` or `flush`. */
  get pending(): boolean {
    return this.hasUnsent || (this.received.length > 0 && !this.store.isCommitting);
  }

  deliver(): void {
    while (this.received.length > 0 && !this.store.isCommitting) {
      const { received } = this;
      this.received = [];
      for (const { from, kind, body } of received) this.handlers[kind]?.(from, new ByteReader(body));
    }
  }

  flush(): void {
    this.writer.reset();
    if (!this.hasUnsent) return;
    this.hasUnsent = false;
    this.store.flushFrames();
  }
}

export function writeSpan(writer: ByteWriter, { start, end }: Boundary): ByteWriter {
  return writer.blob(start).blob(end);
}

export function readSpan(reader: ByteReader): Boundary {
  return { start: copyOf(reader.blob()), end: copyOf(reader.blob()) };
}
