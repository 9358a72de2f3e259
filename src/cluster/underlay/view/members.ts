import type { Suspicion } from '../detector/suspicion.js';
import type { HostView } from '../machine.js';
import type { Address, GoneReason, HostId, HostRecord } from '../message.js';
import { isLater } from './host-record.js';
import { IdTable } from './id-table.js';

/** Hosts that a view holds; more are not taken in. */
export const MEMBERS_MAX = 16_384;

/** Hosts that are remembered as gone; the longest known is forgotten first. */
export const TOMBSTONES_MAX = 8_192;

/** Probes in a row that only relays could answer, until a link counts as one-way. */
const ONE_WAY_PROBES = 2;

/** The measurements of the path to a host. They are created when the first packet from it arrives. */
export interface Link {
  /** -1 before the first direct reply by datagram, and while there is none. */
  roundTripMs: number;
  /** A late packet makes a clock seem behind, so only a prompt answer to a probe lowers this. */
  clockSkewMs: number;
  /** Monotonic time of its last packet. */
  heardMs: number;
  /** Probes in a row that only relays could answer. */
  indirectOnly: number;
  /** The time at which the first of these began. */
  relayedSinceMs: number;
  /** Answered probes in a row without a datagram from it. */
  unmeasured: number;
}

export interface Member {
  record: HostRecord;
  suspicion: Suspicion | null;
  /** When the member joined or last changed state, by the wall clock. */
  sinceMs: number;
  link: Link | null;
  /** True if the host has joined or answers probes by stream, and no datagram has got there and back since. */
  needsStream: boolean;
  /** The id of the store that its packets claim, or 0. */
  store: number;
  /** The index in the list of members. It is -1 once the member is gone, so that holders of a reference can notice. */
  index: number;
}

/** The last known state of a host that has left the view. */
export interface Tombstone {
  readonly incarnation: number;
  readonly reason: GoneReason;
}

/** The precedence of reasons at the same incarnation, so that the order of arrival does not matter. */
const REASON_RANK: Readonly<Record<GoneReason, number>> = { failed: 0, replaced: 1, left: 2, evicted: 3 };

/** Whether `reason` at `incarnation` tells more than the tombstone does. An eviction beats every incarnation. */
export function outranks(incarnation: number, reason: GoneReason, tombstone: Tombstone): boolean {
  const isEvicted = tombstone.reason === 'evicted';
  if (isEvicted !== (reason === 'evicted')) return !isEvicted;
  if (incarnation > tombstone.incarnation) return true;
  return incarnation === tombstone.incarnation && REASON_RANK[reason] > REASON_RANK[tombstone.reason];
}

/** Returns true if a host that reports itself alive at `incarnation` overrides its tombstone. */
export function resurrects(incarnation: number, tombstone: Tombstone): boolean {
  return tombstone.reason !== 'evicted' && incarnation > tombstone.incarnation;
}

/**
 * The table of all other hosts: members by id and by address, and tombstones. `view.ts` decides which reports to
 * accept.
 *
 * Invariants: a host is a member or has a tombstone, never both, and no two members share an address.
 */
export class Members {
  /** The members in no particular order, for random picks and for iteration. */
  readonly list: Member[] = [];
  private readonly byId = new IdTable<Member>();
  private readonly byAddress = new Map<Address, Member>();
  private readonly gone = new Map<HostId, Tombstone>();

  get size(): number {
    return this.list.length;
  }

  get tombstones(): number {
    return this.gone.size;
  }

  /** Returns an iterator that stays valid while tombstones are added and removed. */
  tombstoneIds(): IterableIterator<HostId> {
    return this.gone.keys();
  }

  get(id: HostId): Member | undefined {
    return this.byId.get(id);
  }

  at(address: Address): Member | undefined {
    return this.byAddress.get(address);
  }

  tombstone(id: HostId): Tombstone | undefined {
    return this.gone.get(id);
  }

  /** Returns the other member at the address of `record`, if any, and whether that member started later. */
  rival(record: HostRecord): { readonly member: Member; readonly isLater: boolean } | undefined {
    const member = this.byAddress.get(record.address);
    if (member === undefined || member.record.id === record.id) return undefined;
    return { member, isLater: isLater(member.record, record) };
  }

  add(record: HostRecord, sinceMs: number): Member {
    const member: Member = {
      record,
      suspicion: null,
      sinceMs,
      link: null,
      needsStream: false,
      store: 0,
      index: this.list.length,
    };
    this.list.push(member);
    this.byId.set(record.id, member);
    this.byAddress.set(record.address, member);
    this.gone.delete(record.id);
    return member;
  }

  update(member: Member, record: HostRecord): void {
    if (member.record.address !== record.address) {
      this.byAddress.delete(member.record.address);
      this.byAddress.set(record.address, member);
    }
    member.record = record;
  }

  bury(member: Member, tombstone: Tombstone): void {
    const last = this.list.pop()!;
    if (last !== member) {
      this.list[member.index] = last;
      last.index = member.index;
    }
    member.index = -1;
    this.byId.delete(member.record.id);
    this.byAddress.delete(member.record.address);
    this.setTombstone(member.record.id, tombstone);
  }

  setTombstone(id: HostId, tombstone: Tombstone): void {
    this.gone.delete(id);
    this.gone.set(id, tombstone);
    if (this.gone.size > TOMBSTONES_MAX) this.gone.delete(this.gone.keys().next().value!);
  }
}

/** Returns a member as upper layers see it. A host that was silent for `silenceMs` is not known to reach this one. */
export function hostView(member: Member, nowMs: number, silenceMs: number): HostView {
  const { record, suspicion, sinceMs, link } = member;
  const isHeard = link !== null && nowMs - link.heardMs < silenceMs && link.heardMs > link.relayedSinceMs;
  return {
    record,
    state: suspicion === null ? 'alive' : 'suspect',
    sinceMs,
    roundTripMs: link?.roundTripMs ?? -1,
    clockSkewMs: link?.clockSkewMs ?? 0,
    isRelayed: link !== null && link.indirectOnly > 0,
    oneWay: isHeard && link.indirectOnly >= ONE_WAY_PROBES,
  };
}
