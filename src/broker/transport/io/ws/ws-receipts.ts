import type { SocketHandler } from '../../transport.js';

/** Less output than this is worth no ping. */
const STEP_BYTES = 2048;
/** Writes are followed by a ping at most this often. */
const INTERVAL_MS = 100;
/** A client that has sent no pong within this time is taken for one that never does. */
const FIRST_PONG_MS = 1000;
const POSITION_BYTES = 6;

/**
 * Learns how much of its output a client has received, even behind a proxy. A ping carries its position in the output, and
 * the client's pong repeats it (RFC 6455, 5.5.3). Not every client answers, so the wait for the first pong is short.
 */
export class Receipts {
  readonly #handler: SocketHandler;
  readonly #ping: (data: Buffer) => void;
  readonly #beganMs = performance.now();
  #writtenBytes = 0;
  #askedBytes = -STEP_BYTES;
  #askedAtMs = Number.NEGATIVE_INFINITY;
  #confirmedBytes: number | undefined = undefined;

  constructor(handler: SocketHandler, ping: (data: Buffer) => void) {
    this.#handler = handler;
    this.#ping = ping;
  }

  get #isDue(): boolean {
    return this.#writtenBytes - this.#askedBytes >= STEP_BYTES;
  }

  /** Returns the output that the client has not confirmed, and asks about it. */
  measure(): number {
    if (this.#isDue) this.#ask();
    if (this.#confirmedBytes === undefined && performance.now() - this.#beganMs >= FIRST_PONG_MS) return 0;
    const confirmedBytes = this.#confirmedBytes ?? 0;
    return confirmedBytes === this.#askedBytes && !this.#isDue ? 0 : this.#writtenBytes - confirmedBytes;
  }

  onWritten(bytes: number): void {
    this.#writtenBytes += bytes;
    if (this.#isDue && performance.now() - this.#askedAtMs >= INTERVAL_MS) this.#ask();
  }

  #ask(): void {
    if (this.#handler.hasUnwrittenOutput) return;
    const data = Buffer.allocUnsafe(POSITION_BYTES);
    data.writeUIntBE(this.#writtenBytes, 0, POSITION_BYTES);
    this.#askedBytes = this.#writtenBytes;
    this.#askedAtMs = performance.now();
    this.#ping(data);
  }

  onPong(data: Buffer): void {
    const position = data.length === POSITION_BYTES ? data.readUIntBE(0, POSITION_BYTES) : undefined;
    if (position !== undefined && position <= this.#askedBytes)
      this.#confirmedBytes = Math.max(position, this.#confirmedBytes ?? 0);
  }
}
