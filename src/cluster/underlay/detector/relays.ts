import { DeadlineHeap, type Timed } from '../deadline-heap.js';
import type { Address, HostId, Message } from '../message.js';
import type { Outbox } from '../outbox.js';

/**
 * The limit on concurrent probes for other hosts. Further requesters get a nack, which shows that this host is alive.
 */
const RELAYED_MAX = 256;

interface Relayed extends Timed {
  readonly sequence: number;
  readonly target: HostId;
  readonly requester: HostId;
  readonly requesterAddress: Address;
  readonly requesterSequence: number;
}

/**
 * Runs indirect probes for other hosts. It pings the target and sends the result to the requester's advertised address:
 * ack, mistaken, or a nack before the requester's deadline (Lifeguard, section 4.1).
 */
export class Relays {
  private readonly outbox: Outbox;
  private readonly bySequence = new Map<number, Relayed>();
  private readonly deadlines = new DeadlineHeap<Relayed>();

  constructor(outbox: Outbox) {
    this.outbox = outbox;
  }

  get size(): number {
    return this.bySequence.size;
  }

  get nextMs(): number {
    return this.deadlines.firstMs;
  }

  /** `sequence` is this host's own number for the ping that it sends now. */
  begin(
    requested: Extract<Message, { kind: 'ping-request' }>,
    requester: HostId,
    requesterAddress: Address,
    sequence: number,
    suspected: number,
    nowMs: number,
  ): void {
    const { target, address } = requested;
    if (this.bySequence.size >= RELAYED_MAX) {
      this.response('nack', requested.sequence, target, requester, requesterAddress);
      return;
    }
    const relayed: Relayed = {
      sequence,
      target,
      requester,
      requesterAddress,
      requesterSequence: requested.sequence,
      dueMs: 0,
      heapIndex: -1,
    };
    this.bySequence.set(sequence, relayed);
    this.deadlines.set(relayed, nowMs + requested.nackAfterMs);
    this.outbox.push(address, target, 'datagram', { kind: 'ping', sequence, target, suspected });
  }

  /** Forwards a response from the target's address. Returns false if no requester is waiting for it. */
  onResponse(kind: 'ack' | 'mistaken', sequence: number, target: HostId): boolean {
    const relayed = this.bySequence.get(sequence);
    if (relayed === undefined || relayed.target !== target) return false;
    this.end(relayed, kind);
    this.deadlines.delete(relayed);
    return true;
  }

  tick(nowMs: number): void {
    for (let due = this.deadlines.takeDue(nowMs); due; due = this.deadlines.takeDue(nowMs))
      this.end(due, 'nack');
  }

  private end(relayed: Relayed, kind: 'ack' | 'nack' | 'mistaken'): void {
    this.bySequence.delete(relayed.sequence);
    this.response(
      kind,
      relayed.requesterSequence,
      relayed.target,
      relayed.requester,
      relayed.requesterAddress,
    );
  }

  private response(
    kind: 'ack' | 'nack' | 'mistaken',
    sequence: number,
    target: HostId,
    requester: HostId,
    to: Address,
  ): void {
    this.outbox.push(to, requester, 'datagram', { kind, sequence, target });
  }
}
