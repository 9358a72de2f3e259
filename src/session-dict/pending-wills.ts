import { ByteWriter } from '../base/bytes.js';
import { OP, STATUS } from '../contract/contract.js';

/** Mesh peer of whoever stands for a dead client. */
export const DEPUTY = -1;
const UNDER_WAY_MAX = 256;

/** It has the id of a client whose node died, until the will is published. */
export interface Deputy {
  readonly key: string;
  readonly message: string;
  readonly isAgain: boolean;
  /** The thread that publishes; `DEPUTY` while the id is not granted. */
  peer: number;
}

type Send = (peer: number, bytes: Uint8Array, start: number, end: number) => void;

/** Wills of dead clients on their way out, by the numbers of the calls that have them published. */
export class Deputies {
  private readonly publishers: readonly number[];
  private readonly send: Send;
  private readonly writer = new ByteWriter(256);
  private readonly underWay = new Map<number, Deputy>();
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

  private publish(callId: number, deputy: Deputy): void {
    const { writer, publishers } = this;
    deputy.peer = publishers[this.turns++ % publishers.length]!;
    const tenant = deputy.key.slice(0, deputy.key.indexOf('\0'));
    writer.reset().u8(OP.INBOX_WILL).u32(callId).text(tenant).raw(Buffer.from(deputy.message, 'latin1'));
    this.send(deputy.peer, writer.bytes, 0, writer.length);
  }

  /** Its will is published, or cannot be. */
  end(callId: number): Deputy | undefined {
    const deputy = this.underWay.get(callId);
    this.underWay.delete(callId);
    return deputy;
  }

  /** The calls that a thread has not answered. */
  of(peer: number): number[] {
    return [...this.underWay].filter(([, deputy]) => deputy.peer === peer).map(([callId]) => callId);
  }
}
