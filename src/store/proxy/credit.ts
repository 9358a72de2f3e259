import type { ByteWriter } from '../../base/bytes.js';
import { OP } from '../../contract/contract.js';
import { beginProxyFrame } from '../../contract/store-proxy.js';

/** What a guest and its home may have on their way to each other, in bytes. */
const WINDOW_BYTES = 4 * 1024 * 1024;
/** So much is taken before the other is told. */
const TOLD_BYTES = WINDOW_BYTES / 8;

/**
 * The FRONTEND_FRAMEs between a guest and its home, as one of the two counts them. Links hold back whole nodes, and a store's
 * own frames go by the same: so whoever is behind lets the other send no more of these alone.
 */
export class ProxyCredit {
  private sent = 0;
  private takenThere = 0;
  private taken = 0;
  private told = 0;

  /** The other has not taken enough yet for more to be sent. */
  get isFull(): boolean {
    return this.sent - this.takenThere > WINDOW_BYTES;
  }

  sends(bytes: number): void {
    this.sent += bytes;
  }

  takes(bytes: number): void {
    this.taken += bytes;
  }

  /** PROXY_ACK came. */
  hears(taken: number): void {
    this.takenThere = taken;
  }

  /** Whether the other is to be told: then `writer` has the frame. */
  tell(writer: ByteWriter, module: number): boolean {
    if (this.taken - this.told < TOLD_BYTES) return false;
    this.told = this.taken;
    beginProxyFrame(writer, OP.PROXY_ACK, module).u53(this.taken);
    return true;
  }
}
