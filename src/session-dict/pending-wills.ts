import { ByteWriter } from '../base/bytes.js';
import { OP, STATUS } from '../contract/contract.js';

/** Mesh peer of whoever stands for a dead client. */
export const DEPUTY = -1;
const UNDER_WAY_MAX = 256;

/** It has the id of a client whose node died, until the will is published. */
export interface PendingWill {
  readonly key: string;
  readonly message: string;
  readonly isAgain: boolean;
  /** The thread that publishes; `DEPUTY` while the id is not granted. */
  peer: number;
}

type Send = (peer: number, bytes: Uint8Array, start: number, end: number) => void;

/** Wills of dead clients on their way out, by the numbers of the calls that have them published. */
export class PendingWills {
  private readonly publishers: readonly number[];
  private readonly send: Send;
  private readonly writer = new ByteWriter(256);
  private readonly underWay = new Map<number, PendingWill>();
  private turns = 0;

  constructor(publishers: readonly number[], send: Send) {
    this.publishers = publishers;
    this.send = send;
  }

  get size(): number {
    return this.underWay.size;
  }

  /** How many more there may be. */
  get room(): number {
    return UNDER_WAY_MAX - this.underWay.size;
  }

  add(callId: number, key: string, message: string, isAgain: boolean): void {
    this.underWay.set(callId, { key, message, isAgain, peer: DEPUTY });
  }

  /** The answer to its claim on the id. */
  onClaimed(callId: number, status: number): void {
    if (status === STATUS.OK) this.publish(callId, this.underWay.get(callId)!);
    else this.underWay.delete(callId);
  }

  private publish(callId: number, pendingWill: PendingWill): void {
    const { writer, publishers } = this;
    pendingWill.peer = publishers[this.turns++ % publishers.length]!;
    const tenant = pendingWill.key.slice(0, pendingWill.key.indexOf('\0'));
    writer.reset().u8(OP.INBOX_WILL).u32(callId).text(tenant).raw(Buffer.from(pendingWill.message, 'latin1'));
    this.send(pendingWill.peer, writer.bytes, 0, writer.length);
  }

  /** Its will is published, or cannot be. */
  end(callId: number): PendingWill | undefined {
    const pendingWill = this.underWay.get(callId);
    this.underWay.delete(callId);
    return pendingWill;
  }

  /** The calls that a thread has not answered. */
  of(peer: number): number[] {
    return [...this.underWay]
      .filter(([, pendingWill]) => pendingWill.peer === peer)
      .map(([callId]) => callId);
  }
}
