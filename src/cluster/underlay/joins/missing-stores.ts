import type { DataSource } from '../admission/data-identity.js';
import { below, jittered } from '../chance.js';
import type { Context } from '../context.js';
import type { Address, HostId, HostRecord } from '../message.js';
import type { Member } from '../view/members.js';

/** The addresses of gone hosts that are remembered; the oldest is forgotten first. */
const ADDRESSES_MAX = 1_024;

/** The addresses that a host hands on to its next run. */
const REMEMBERED_MAX = 32;

/** About this many hosts of a cluster ask in each round, and each asks at most `REQUESTED_MAX` addresses of a kind. */
const SENDERS = 3;
const REQUESTED_MAX = 8;

/**
 * Schedules joins to the addresses at which a missing store may return, however its host went. A node that returns with
 * an empty disk and no seed but itself would bootstrap new data after two seconds alone, so the cluster must find it
 * first. It asks twice in each heal interval.
 *
 * The addresses include those that this host's previous run knew. After a stop of all hosts, those with the data thus
 * find each other even if no seed returns, or the seeds return empty.
 */
export class MissingStores {
  nextMs: number;
  private readonly context: Context;
  private readonly source: DataSource | undefined;
  private readonly addresses = new Map<HostId, Address>();
  private readonly remembered: Set<Address>;

  constructor(context: Context, source: DataSource | undefined, remembered: readonly Address[]) {
    this.remembered = new Set(remembered.slice(0, REMEMBERED_MAX));
    this.context = context;
    this.source = source;
    this.nextMs = source === undefined ? Number.POSITIVE_INFINITY : 0;
  }

  get size(): number {
    return this.addresses.size;
  }

  onGone({ id, address }: HostRecord): void {
    const { addresses } = this;
    if (this.source === undefined) return;
    addresses.set(id, address);
    if (addresses.size > ADDRESSES_MAX) addresses.delete(addresses.keys().next().value!);
  }

  /** Gives up a remembered address, because a host with other data has it now. */
  forget(address: Address): void {
    this.remembered.delete(address);
  }

  /** Returns the addresses for this host's next run: those of `members`, and then the most recent of the others. */
  toRemember(members: readonly Member[]): Address[] {
    const present = members.slice(0, REMEMBERED_MAX).map(({ record }) => record.address);
    const all = new Set([...present, ...[...this.addresses.values()].reverse(), ...this.remembered]);
    return [...all].slice(0, REMEMBERED_MAX);
  }

  /**
   * Returns the addresses to ask now. `hosts` is the size of the view. The seeds and the remembered addresses stand in
   * for an address that is unknown, because the host went before this one started. A host that knows of no store at all
   * also asks the remembered addresses.
   */
  due(nowMs: number, hosts: number, silentSeeds: () => Address[]): Address[] {
    const { env, timing } = this.context;
    if (nowMs < this.nextMs) return [];
    this.nextMs = nowMs + jittered(env.random, timing.healIntervalMs / 2);
    if (hosts > SENDERS && below(env.random, hosts) >= SENDERS) return [];
    const known = this.source!.missingHosts().map(host => this.addresses.get(host));
    const hasUnknown = known.includes(undefined);
    const requested = this.someOf(hasUnknown ? [...known, ...silentSeeds()] : known);
    if (!hasUnknown && this.source!.keySpaces().length > 0) return requested;
    return [...new Set([...requested, ...this.someOf(this.remembered)])];
  }

  private someOf(all: Iterable<Address | undefined>): Address[] {
    const addresses = [...new Set(all)].filter(address => address !== undefined);
    while (addresses.length > REQUESTED_MAX)
      addresses.splice(below(this.context.env.random, addresses.length), 1);
    return addresses;
  }
}
