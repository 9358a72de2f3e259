const [TYPE, LENGTH, BODY] = [0, 1, 2];
const RETAINED_PUBLISH = 0x31;

/** Finds the ends of the MQTT packets in a connection's output, which comes in pieces that may end anywhere. */
export class PacketBoundaries {
  /** The Remaining Length of the longest packet so far. */
  longestBytes = 0;
  /** True if the current packet, or at a boundary the last one, is a PUBLISH with the RETAIN flag. */
  isRetained = false;
  /** The part of a packet to which the next byte belongs. */
  #part = TYPE;
  #shift = 0;
  #missingBytes = 0;

  get isAtBoundary(): boolean {
    return this.#part === TYPE;
  }

  /** Reads from `start` to the end of the current packet, but not beyond `end`. Returns the position that it has reached. */
  advance(bytes: Buffer, start: number, end: number): number {
    let at = start;
    if (this.#part === TYPE && at < end) {
      this.#part = LENGTH;
      this.#shift = 0;
      this.isRetained = (bytes[at++]! & 0xf1) === RETAINED_PUBLISH;
    }
    while (this.#part === LENGTH && at < end) {
      const byte = bytes[at++]!;
      this.#missingBytes |= (byte & 0x7f) << this.#shift;
      this.#shift += 7;
      if (byte < 0x80 || this.#shift === 28) this.#part = BODY;
    }
    if (this.#part !== BODY) return at;
    this.longestBytes = Math.max(this.longestBytes, this.#missingBytes);
    const length = Math.min(this.#missingBytes, end - at);
    this.#missingBytes -= length;
    if (this.#missingBytes === 0) this.#part = TYPE;
    return at + length;
  }
}
