const ACKNOWLEDGED = 1;
const RECEIVED = 2;
export const NUMBER_BYTES = 4;

export interface Verdict {
  readonly acknowledged: number;
  readonly lost: number;
  readonly repeated: number;
  readonly disordered: number;
  /** The messages with a wrong payload, or at a wrong session. */
  readonly damaged: number;
}

/**
 * Accounts for numbered messages, which go to the sessions in turn. Each acknowledged one must arrive once, whole and
 * in order. A message without an acknowledgement may arrive or not.
 */
export class Ledger {
  readonly sessions: number;
  readonly payloadBytes: number;
  acknowledged = 0;
  private sent = 0;
  private states = new Uint8Array(1024);
  /** For each session, the acknowledged messages that have not arrived, and the highest number that has. */
  private readonly missing: Uint32Array;
  private readonly highest: Uint32Array;
  private readonly faults = { repeated: 0, disordered: 0, damaged: 0 };

  constructor(sessions: number, payloadBytes: number) {
    this.sessions = sessions;
    this.payloadBytes = payloadBytes;
    this.missing = new Uint32Array(sessions);
    this.highest = new Uint32Array(sessions);
  }

  nextNumber(): number {
    if (this.sent === this.states.length) this.states = Buffer.concat([this.states], 2 * this.sent);
    return this.sent++;
  }

  sessionOf(number: number): number {
    return number % this.sessions;
  }

  /** A payload repeats its number, so that a part of another message shows. */
  payloadOf(number: number): Buffer {
    const pattern = Buffer.allocUnsafe(NUMBER_BYTES);
    pattern.writeUInt32BE(number);
    return Buffer.allocUnsafe(this.payloadBytes).fill(pattern);
  }

  acknowledge(number: number): void {
    this.states[number] = ACKNOWLEDGED;
    this.missing[this.sessionOf(number)]!++;
    this.acknowledged++;
  }

  /** Returns a ledger of the messages that are acknowledged by now. */
  copy(): Ledger {
    const copy = new Ledger(this.sessions, this.payloadBytes);
    while (copy.sent < this.sent) {
      const number = copy.nextNumber();
      if (this.states[number]) copy.acknowledge(number);
    }
    return copy;
  }

  receive(session: number, payload: Buffer): void {
    const { states, faults, highest } = this;
    const number = payload.length < NUMBER_BYTES ? 0 : payload.readUInt32BE();
    if (this.sessionOf(number) !== session || !payload.equals(this.payloadOf(number))) faults.damaged++;
    else if (states[number] === RECEIVED) faults.repeated++;
    else if (states[number] === ACKNOWLEDGED) {
      states[number] = RECEIVED;
      this.missing[session]!--;
      if (number < highest[session]!) faults.disordered++;
      else highest[session] = number;
    }
  }

  isComplete(session: number): boolean {
    return this.missing[session] === 0;
  }

  get verdict(): Verdict {
    const lost = this.missing.reduce((sum, count) => sum + count, 0);
    return { acknowledged: this.acknowledged, lost, ...this.faults };
  }
}
