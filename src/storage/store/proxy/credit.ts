import type { ByteWriter } from '../../../common/base/bytes.js';
import { OP } from '../../../common/contract/contract.js';
import { beginProxyFrame } from '../../../common/contract/store-proxy.js';

/** The most unacknowledged bytes that a frontend or its backend may send to the other. */
const WINDOW_BYTES = 4 * 1024 * 1024; // @tiny 1024 16384
/** A receiver sends PROXY_ACK after it has consumed this many bytes. */
const ACK_BYTES = WINDOW_BYTES / 8;

/**
 * Implements credit-based flow control for the PROXY_FRAMEs between a frontend and its backend, at one of the two ends.
 * Back-pressure on the link would also stall the store's Raft frames, so a slow receiver throttles only the proxied
 * frames.
 */
export class ProxyCredit {
  private sent = 0;
  private consumedThere = 0;
  private consumed = 0;
  private reported = 0;

  /** True if the send window is used up until the other end acknowledges more bytes. */
  get isFull(): boolean {
    return this.sent - this.consumedThere > WINDOW_BYTES;
  }

  countSent(bytes: number): void {
    this.sent += bytes;
  }

  countConsumed(bytes: number): void {
    this.consumed += bytes;
  }

  /** Handles a PROXY_ACK, which carries the total number of bytes that the other end has consumed. */
  acknowledged(consumed: number): void {
    this.consumedThere = consumed;
  }

  /** Writes a PROXY_ACK frame to `writer` and returns true if an acknowledgement is due. */
  writeAck(writer: ByteWriter, module: number): boolean {
    if (this.consumed - this.reported < ACK_BYTES) return false;
    this.reported = this.consumed;
    beginProxyFrame(writer, OP.PROXY_ACK, module).u53(this.consumed);
    return true;
  }
}
