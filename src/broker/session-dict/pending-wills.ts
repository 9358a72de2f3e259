import { ByteWriter } from '../../common/base/bytes.js';
import { OP, STATUS, type Status } from '../../common/contract/contract.js';

/** The pseudo peer that owns a client id while the will of a dead node's client is published. */
export const WILL_PEER = -1;
const IN_FLIGHT_MAX = 256; // @tiny 1 2

/** The will of a client whose node died. It owns the client id until it is published. */
export interface PendingWill {
  readonly key: string;
  readonly message: string;
  readonly isRetry: boolean;
  /** The mesh peer of the publishing thread, or `WILL_PEER` until the client id is granted. */
  peer: number;
}

type Send = (peer: number, bytes: Uint8Array, start: number, end: number) => void;

/** Tracks the wills of dead nodes' clients while they are published, by the ids of their INBOX_WILL calls. */
export class PendingWills {
  private readonly publishers: readonly number[];
  private readonly send: Send;
  private readonly writer = new ByteWriter(256);
  private readonly inFlight = new Map<number, PendingWill>();
  private nextPublisher = 0;

  constructor(publishers: readonly number[], send: Send) {
    this.publishers = publishers;
    this.send = send;
  }

  get size(): number {
    return this.inFlight.size;
  }

  get all(): Iterable<PendingWill> {
    return this.inFlight.values();
  }

  /** The number of wills that can still be added. */
  get capacity(): number {
    return IN_FLIGHT_MAX - this.inFlight.size;
  }

  add(callId: number, key: string, message: string, isRetry: boolean): void {
    this.inFlight.set(callId, { key, message, isRetry, peer: WILL_PEER });
  }

  /** Publishes the will if its claim on the client id was granted, and drops it otherwise. */
  onClaimed(callId: number, status: Status): void {
    if (status === STATUS.OK) this.publish(callId, this.inFlight.get(callId)!);
    else this.inFlight.delete(callId);
  }

  private publish(callId: number, pendingWill: PendingWill): void {
    const { writer, publishers } = this;
    pendingWill.peer = publishers[this.nextPublisher++ % publishers.length]!;
    const tenant = pendingWill.key.slice(0, pendingWill.key.indexOf('\0'));
    writer.reset().u8(OP.INBOX_WILL).u32(callId).text(tenant).raw(Buffer.from(pendingWill.message, 'latin1'));
    this.send(pendingWill.peer, writer.bytes, 0, writer.length);
  }

  /** Removes and returns a will whose publication has succeeded or failed. */
  end(callId: number): PendingWill | undefined {
    const pendingWill = this.inFlight.get(callId);
    this.inFlight.delete(callId);
    return pendingWill;
  }

  /** Returns the ids of the calls that a thread has not answered. */
  callsTo(peer: number): number[] {
    return [...this.inFlight]
      .filter(([, pendingWill]) => pendingWill.peer === peer)
      .map(([callId]) => callId);
  }
}
