/** A topic may grow by this many bytes at once, and all topics by as much on average. */
export const LEEWAY_BYTES = 64;

export interface Usage {
  readonly messages: number;
  readonly bytes: number;
}

/**
 * Lets existing topics grow a little beyond a limit of bytes. A refusal clears its topic, so a device that goes from
 * "online" to "offline" would otherwise lose its state. The growth counts from the usage at which the leeway began.
 */
export class Leeway {
  readonly bytesMax: number;
  private readonly baseBytes: number;

  constructor(bytesMax: number, usedBytes: number) {
    this.bytesMax = bytesMax;
    this.baseBytes = Math.max(bytesMax, usedBytes);
  }

  allows({ messages, bytes }: Usage, growth: number): boolean {
    return growth <= LEEWAY_BYTES && bytes + growth <= this.baseBytes + messages * LEEWAY_BYTES;
  }
}
