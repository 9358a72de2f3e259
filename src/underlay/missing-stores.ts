import { below, jittered } from './chance.js';
import type { Context } from './context.js';
import type { DataSource } from './data-identity.js';
import type { Address, HostId, HostRecord } from './message.js';

/** The addresses of gone hosts that are remembered; the oldest is forgotten first. */
const ADDRESSES_MAX = 1_024;

/** About this many hosts of a cluster ask in each round, and each asks at most `ASKED_MAX` addresses. */
const SENDERS = 3;
const ASKED_MAX = 8;

/**
 * Schedules joins to the addresses at which a missing store may return, however its host went. A node that returns with
 * an empty disk and no seed but itself would bootstrap new data after two seconds alone, so the cluster must find it
 * first. It asks twice in each heal interval.
 */
export class MissingStores {
  nextMs: number;
  private readonly context: Context;
  private readonly source: DataSource | undefined;
  private readonly addresses = new Map<HostId, Address>();

  constructor(context: Context, source: DataSource | undefined) {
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

  /**
   * Returns the addresses to ask now. `hosts` is the size of the view. The seeds stand in for an address that is
   * unknown, because the host went before this one started.
   */
  due(nowMs: number, hosts: number, silentSeeds: () => Address[]): Address[] {
    const { env, timing } = this.context;
    if (nowMs < this.nextMs) return [];
    this.nextMs = nowMs + jittered(env.random, timing.healIntervalMs / 2);
    if (hosts > SENDERS && below(env.random, hosts) >= SENDERS) return [];
    const known = this.source!.missingHosts().map(host => this.addresses.get(host));
    const all = [...new Set(known.includes(undefined) ? [...known, ...silentSeeds()] : known)];
    const addresses = all.filter(address => address !== undefined);
    while (addresses.length > ASKED_MAX) addresses.splice(below(env.random, addresses.length), 1);
    return addresses;
  }
}
