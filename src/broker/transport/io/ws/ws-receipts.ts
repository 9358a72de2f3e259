/** Less output than this is worth no ping. */
const STEP_BYTES = 2048;
/** Writes are followed by a ping at most this often. */
const INTERVAL_MS = 100;
const POSITION_BYTES = 6;

/**
 * Learns how much of its output a client has received, even behind a proxy. A ping carries its position in the output, and
 * the client's pong repeats it (RFC 6455, 5.5.3). Nothing counts as unconfirmed until the client has answered once, because
 * not every client does.
 */
export class Receipts {
  /** True if writes are followed by pings. Otherwise only a measurement is. */
  isContinuous = false;
  readonly #ping: (data: Buffer) => void;
  #writtenBytes = 0;
  #askedBytes = -STEP_BYTES;
  #askedAtMs = Number.NEGATIVE_INFINITY;
  #confirmedBytes: number | undefined = undefined;

  constructor(ping: (data: Buffer) => void) {
    this.#ping = ping;
  }

  get #isDue(): boolean {
    return this.#writtenBytes - this.#askedBytes >= STEP_BYTES;
  }

  /** Returns the output that the client has not confirmed, and asks about it. */
  measure(): number {
    if (this.#isDue) this.#ask();
    const confirmedBytes = this.#confirmedBytes ?? this.#askedBytes;
    return confirmedBytes === this.#askedBytes ? 0 : this.#writtenBytes - confirmedBytes;
  }

  onWritten(bytes: number): void {
    this.#writtenBytes += bytes;
    if (this.isContinuous && this.#isDue && performance.now() - this.#askedAtMs >= INTERVAL_MS) this.#ask();
  }

  #ask(): void {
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
