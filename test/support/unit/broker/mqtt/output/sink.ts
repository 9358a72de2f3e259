import { ConnectionStats } from '../../../../../../src/broker/mqtt/connection/connection-stats.js';
import type { Backlog } from '../../../../../../src/broker/mqtt/output/backlog.js';
import type { Extent } from '../../../../../../src/broker/mqtt/output/extent.js';
import type { Outbox, Writer } from '../../../../../../src/broker/mqtt/output/outbox.js';
import type { ClientSocket } from '../../../../../../src/broker/transport/transport.js';

/** A writer with its socket. Like the kernel, it reads the bytes of an unfinished write only when it drains. */
export class Sink extends ConnectionStats implements Writer {
  tail: Extent | null = null;
  lastPatch = 0;
  backlog: Backlog | null = null;
  openSocket: ClientSocket | null;
  starved = false;
  isStalled = false;
  rooms = 0;
  state: 'open' | 'ended' | 'destroyed' = 'open';
  /** The buffers that the transport was given, and copies of those that it has taken. */
  readonly given: Buffer[] = [];
  readonly taken: Buffer[] = [];

  constructor(kind: 'parts' | 'whole' | 'slices' = 'parts') {
    super();
    const peer = {
      pendingBytes: 0,
      sliceBytes: kind === 'slices' ? 16_000 : undefined,
      write: (bytes: Buffer) => this.write([bytes]),
      writev: kind === 'parts' ? (parts: Buffer[]) => this.write(parts) : undefined,
      pause: () => {},
      end: () => (this.state = 'ended'),
      destroy: () => (this.state = 'destroyed'),
    };
    this.openSocket = peer as unknown as ClientSocket;
  }

  private write(parts: Buffer[]): number {
    this.given.push(...parts);
    if (this.isStalled) return 1;
    this.take();
    return 0;
  }

  private take(): void {
    for (const part of this.given.slice(this.taken.length)) this.taken.push(Buffer.from(part));
  }

  drain(outbox: Outbox, staysStalled = false): void {
    this.isStalled = staysStalled;
    this.take();
    outbox.onDrain(this);
  }

  onBlocked(): number {
    return 0;
  }

  onWritable(): void {
    this.rooms++;
    this.starved = false;
  }

  get text(): string {
    return Buffer.concat(this.taken).toString('latin1');
  }
}
