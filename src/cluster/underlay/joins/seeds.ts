import type { Random } from '../../../common/base/env.js';
import { jittered } from '../chance.js';
import type { SeedState, UnderlayTiming } from '../machine.js';
import type { Address, HostId, Path } from '../message.js';

/** Seeds that are kept; the rest of a longer list is not asked. */
export const SEEDS_MAX = 256;

/** Every third join goes by stream, for networks that let no datagrams through. */
const STREAM_EVERY = 3;

export interface SeedTry {
  readonly address: Address;
  readonly path: Path;
}

interface Seed {
  readonly address: Address;
  /** The id of the host that answered a join at this address, or 0. That host may advertise another address. */
  host: HostId;
  answeredMs: number;
  tries: number;
  pauseMs: number;
  dueMs: number;
}

/**
 * Schedules joins to the seeds. A seed is asked for as long as it is not in the view, without a time limit, so hosts
 * may start in any order and clusters that share a seed find each other.
 */
export class Seeds {
  private readonly random: Random;
  private readonly timing: UnderlayTiming;
  private readonly byAddress = new Map<Address, Seed>();
  nextMs = Number.POSITIVE_INFINITY;

  constructor(random: Random, timing: UnderlayTiming) {
    this.random = random;
    this.timing = timing;
  }

  /** Replaces the list of seeds, and keeps the state of those that remain. */
  set(addresses: readonly Address[], own: Address, nowMs: number): void {
    const wanted = new Set(addresses.filter(address => address !== own).slice(0, SEEDS_MAX));
    for (const address of this.byAddress.keys()) if (!wanted.has(address)) this.byAddress.delete(address);
    for (const address of wanted) {
      if (this.byAddress.has(address)) continue;
      const pauseMs = this.timing.seedRetryMs;
      this.byAddress.set(address, { address, host: 0, answeredMs: 0, tries: 0, pauseMs, dueMs: nowMs });
    }
    this.plan();
  }

  /**
   * Returns the seeds to ask now. `hosts` is the size of the view, and `isInView` says whether a seed's address or host
   * is in it.
   *
   * A restarted seed may know no other host, and stays alone until it is asked. So the back-off is capped at a value at
   * which all hosts together ask it about once per `seedRetryMs`, and this host asks one of its seeds about as often.
   */
  due(nowMs: number, hosts: number, isInView: (address: Address, host: HostId) => boolean): SeedTry[] {
    const { seedRetryMs, seedRetryMaxMs } = this.timing;
    const pauseMsMax = Math.min(seedRetryMaxMs, seedRetryMs * Math.max(hosts, this.byAddress.size, 2));
    const request: SeedTry[] = [];
    for (const seed of this.byAddress.values()) {
      if (seed.dueMs > nowMs) continue;
      if (isInView(seed.address, seed.host)) {
        seed.pauseMs = seedRetryMs;
        seed.dueMs = nowMs + jittered(this.random, seedRetryMaxMs);
        continue;
      }
      seed.tries += 1;
      seed.dueMs = nowMs + jittered(this.random, seed.pauseMs);
      seed.pauseMs = Math.min(pauseMsMax, seed.pauseMs * 2);
      request.push({ address: seed.address, path: seed.tries % STREAM_EVERY === 0 ? 'stream' : 'datagram' });
    }
    this.plan();
    return request;
  }

  /** A host answered a join from `from`, and advertises itself as `advertised`. */
  onResponse(from: Address, advertised: Address, host: HostId, wallMs: number): void {
    for (const address of from === advertised ? [from] : [from, advertised]) {
      const seed = this.byAddress.get(address);
      if (seed === undefined) continue;
      seed.host = host;
      seed.answeredMs = wallMs;
    }
  }

  /** A host has left the view: if it was a seed, it is looked for from now on. */
  onGone(address: Address, host: HostId, nowMs: number): void {
    for (const seed of this.byAddress.values()) {
      if (seed.address !== address && seed.host !== host) continue;
      seed.pauseMs = this.timing.seedRetryMs;
      seed.dueMs = nowMs + jittered(this.random, seed.pauseMs);
    }
    this.plan();
  }

  has(address: Address): boolean {
    return this.byAddress.has(address);
  }

  /** Returns the addresses of the seeds that are not in the view. */
  silent(isInView: (address: Address, host: HostId) => boolean): Address[] {
    const silent = [...this.byAddress.values()].filter(({ address, host }) => !isInView(address, host));
    return silent.map(({ address }) => address);
  }

  states(): SeedState[] {
    return [...this.byAddress.values()].map(({ address, answeredMs, tries }) => ({
      address,
      answeredMs,
      tries,
    }));
  }

  get size(): number {
    return this.byAddress.size;
  }

  private plan(): void {
    this.nextMs = Number.POSITIVE_INFINITY;
    for (const { dueMs } of this.byAddress.values()) if (dueMs < this.nextMs) this.nextMs = dueMs;
  }
}
