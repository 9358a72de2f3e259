/** Collects the packets of one turn of the event loop, and writes them as one buffer in the next. */
export class Batch {
  bytes = 0;
  /** While this is true, the packets are kept. */
  isHeld = false;
  private readonly write: (bytes: Buffer) => void;
  private packets: Buffer[] = [];
  private isDue = false;

  constructor(write: (bytes: Buffer) => void) {
    this.write = write;
  }

  push(packet: Buffer): void {
    this.packets.push(packet);
    this.bytes += packet.length;
    this.flushSoon();
  }

  flushSoon(): void {
    if (this.isDue) return;
    this.isDue = true;
    setImmediate(() => {
      this.isDue = false;
      if (!this.isHeld) this.flush();
    });
  }

  flush(): void {
    if (this.bytes === 0) return;
    const bytes = this.packets.length === 1 ? this.packets[0]! : Buffer.concat(this.packets, this.bytes);
    this.packets = [];
    this.bytes = 0;
    this.write(bytes);
  }
}
