import type { Context } from '../context.js';
import type { Address, HostId, HostRecord, Packet } from '../message.js';
import type { Member } from '../view/members.js';
import type { View } from '../view/view.js';
import type { DataSource } from './data-identity.js';

/** Newcomers that are held back at once. Further ones are refused without a check, and try again. */
const CHECKS_MAX = 64;

/** An owner that leaves this many pings unanswered, one in each probe time-out, counts as dead. */
const PINGS_MAX = 4;

interface OwnerCheck {
  readonly newcomer: HostRecord;
  /** The address at which the newcomer is answered. */
  readonly to: Address;
  readonly owner: Member;
  /** The time of the first ping. Earlier packets prove nothing, because they may have been sent before a crash. */
  readonly sinceMs: number;
  dueMs: number;
  pings: number;
}

export interface StoreClaimsObserver {
  /** The owner is alive, so the newcomer runs on a copy of its data directory. */
  onCopy(newcomer: HostRecord, to: Address, owner: HostRecord): void;
  /** The owner does not answer, so the newcomer is its successor and is to be asked for its record. */
  onSuccessor(id: HostId, to: Address): void;
}

/**
 * Decides about a newcomer that claims the store of a member at another address. Either the member's node has moved and
 * its failure is not known yet, or its data directory was copied. The newcomer is held back while the member is pinged.
 */
export class StoreClaims {
  private readonly context: Context;
  private readonly view: View;
  private readonly source: DataSource | undefined;
  private readonly observer: StoreClaimsObserver;
  private readonly checks = new Map<HostId, OwnerCheck>();
  /** The newcomers whose predecessors did not answer, oldest first. */
  private readonly successors = new Set<HostId>();

  constructor(context: Context, view: View, source: DataSource | undefined, observer: StoreClaimsObserver) {
    this.context = context;
    this.view = view;
    this.source = source;
    this.observer = observer;
  }

  get size(): number {
    return this.checks.size + this.successors.size;
  }

  get nextMs(): number {
    let nextMs = Number.POSITIVE_INFINITY;
    for (const { dueMs } of this.checks.values()) nextMs = Math.min(nextMs, dueMs);
    return nextMs;
  }

  /**
   * Returns whether the packet of a host outside the view must be dropped. `record` is the sender's record if the
   * packet is a join, and `source` the sender's address if the packet is a datagram.
   */
  holdsBack({ from, claim }: Packet, record: HostRecord | undefined, source: Address | undefined): boolean {
    if (claim === undefined || claim.store === 0 || this.successors.has(from)) return false;
    const owner = this.view.members.get(this.source?.hostOf(claim.store) ?? 0);
    if (owner === undefined || owner.record.address === (record?.address ?? source)) return false;
    if (record !== undefined && !this.checks.has(from) && this.checks.size < CHECKS_MAX) {
      const { env, timing } = this.context;
      const sinceMs = env.clock.monotonicMs() + timing.probeTimeoutMs;
      const to = source ?? record.address;
      this.checks.set(from, { newcomer: record, to, owner, sinceMs, dueMs: sinceMs, pings: 0 });
    }
    return true;
  }

  tick(nowMs: number): void {
    for (const [id, check] of this.checks) {
      if (nowMs < check.dueMs) continue;
      const { newcomer, to, owner, sinceMs, pings } = check;
      const isMember = owner.index >= 0;
      const isAlive = isMember && pings > 0 && owner.link !== null && owner.link.heardMs > sinceMs;
      if (isMember && !isAlive && pings < PINGS_MAX) {
        this.ping(check, nowMs);
        continue;
      }
      this.checks.delete(id);
      if (isAlive) this.observer.onCopy(newcomer, to, owner.record);
      else this.admit(id, to);
    }
  }

  /** Pings the owner, by datagram and by stream in turn. The sequence 0 belongs to no probe. */
  private ping(check: OwnerCheck, nowMs: number): void {
    const { outbox, timing } = this.context;
    const { id, address } = check.owner.record;
    const path = check.pings % 2 === 0 ? 'datagram' : 'stream';
    outbox.push(address, id, path, { kind: 'ping', sequence: 0, target: id, suspected: -1 });
    check.pings += 1;
    check.dueMs = nowMs + timing.probeTimeoutMs;
  }

  private admit(id: HostId, to: Address): void {
    const { successors } = this;
    successors.add(id);
    if (successors.size > CHECKS_MAX) successors.delete(successors.values().next().value!);
    this.observer.onSuccessor(id, to);
  }
}
