import type { Clock } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { NodeClusterStatus } from '../../store/relay/main-side.js';
import type { SeedResolution } from '../../underlay/io/resolve.js';
import type { UnderlayMachine } from '../../underlay/underlay.js';

/**
 * A node settles this long after it finds another host. By then it has received the other hosts' shared map, which
 * lists their key spaces.
 */
const FOUND_MS = 1_500;
/**
 * A node with no seed besides itself waits this long. If it has come back with an empty disk, its cluster asks for it
 * several times meanwhile (underlay/joins/missing-stores.ts).
 */
const LONE_MS = 2_000;
/** A node waits this long for silent seeds, which may be starting too or be behind a partition that will heal. */
const SILENT_MS = 60_000;

/** The knowledge that an unsettled node has about other hosts. */
export interface DiscoveryState {
  /** Another host is in the membership view. */
  readonly hasOtherHosts: boolean;
  /** The node has seeds besides itself, or seed names that do not resolve. */
  readonly hasSeeds: boolean;
  /** When `hasOtherHosts` last changed; initially when the cluster port opened. */
  readonly sinceMs: number;
}

/** Returns the time at which the node settles if its state does not change before then. */
export function settledAtMs({ hasOtherHosts, hasSeeds, sinceMs }: DiscoveryState): number {
  if (hasOtherHosts) return sinceMs + FOUND_MS;
  return sinceMs + (hasSeeds ? SILENT_MS : LONE_MS);
}

/**
 * Tells this node's stores which hosts are in the view and whether the node is settled. Until the node is settled, its
 * stores must not bootstrap a key space or issue any other balancer command.
 *
 * A node settles after it has seen another host for a while, or has been alone for as long as `settledAtMs` requires.
 * It does not settle while other hosts tell of data whose stores it has not seen yet, or while it is empty and sees fewer
 * nodes than `cluster.bootstrapExpect` (join-watch.ts). It stays settled until it leaves or is evicted.
 *
 * By default a lone node settles eventually, because the first node of a cluster lists the others as seeds and
 * still has to bootstrap. So a node with an empty data directory behind a partition can bootstrap a second key space.
 * If nothing was written to that key space, it is discarded when the nodes meet (kv/balance/redundant.ts); otherwise
 * the node is refused (underlay/admission/conflicts.ts). A node that has ever seen a key space never bootstraps another, alone or
 * with new nodes (bootstrap-marker.ts), because after a power failure the nodes that hold the data may be the last to
 * return.
 */
export class BootstrapGate implements Closable {
  isSettled = false;
  private readonly machine: UnderlayMachine;
  private readonly seeds: () => readonly SeedResolution[];
  private readonly clock: Clock;
  private readonly onStatus: (status: NodeClusterStatus) => void;
  private readonly mustWait: () => boolean;
  private hasOtherHosts = false;
  private sinceMs: number | undefined;
  private lastReported = '';
  private timer: NodeJS.Timeout | undefined;
  private isClosed = false;

  constructor(
    machine: UnderlayMachine,
    seeds: () => readonly SeedResolution[],
    clock: Clock,
    onStatus: (status: NodeClusterStatus) => void,
    mustWait: () => boolean,
  ) {
    this.machine = machine;
    this.seeds = seeds;
    this.clock = clock;
    this.onStatus = onStatus;
    this.mustWait = mustWait;
  }

  /** Reports the status if it has changed. Call it when the cluster port has opened, and whenever the view changes. */
  check(): void {
    if (this.isClosed) return;
    const { machine } = this;
    const hosts = machine.hosts().map(({ record }) => record.id);
    const nowMs = this.clock.monotonicMs();
    const hasOtherHosts = hosts.length > 1;
    if (this.sinceMs === undefined || hasOtherHosts !== this.hasOtherHosts) this.sinceMs = nowMs;
    this.hasOtherHosts = hasOtherHosts;
    this.settle(nowMs, this.sinceMs);
    const fingerprint = `${this.isSettled} ${hosts.sort((a, b) => a - b).join(' ')}`;
    if (fingerprint === this.lastReported) return;
    this.lastReported = fingerprint;
    this.onStatus({ isSettled: this.isSettled, self: machine.self.id, hosts: new Set(hosts) });
  }

  private settle(nowMs: number, sinceMs: number): void {
    clearTimeout(this.timer);
    if (this.isSettled) return;
    const { hasOtherHosts, hasSeeds } = this;
    const dueMs = this.mustWait()
      ? Number.POSITIVE_INFINITY
      : settledAtMs({ hasOtherHosts, hasSeeds, sinceMs });
    if (nowMs >= dueMs) this.isSettled = true;
    else this.timer = setTimeout(() => this.check(), Math.ceil(Math.min(dueMs - nowMs, CHECK_MS)));
  }

  private get hasSeeds(): boolean {
    const hasUnresolved = this.seeds().some(({ addresses }) => addresses.length === 0);
    return hasUnresolved || this.machine.seedStates().length > 0;
  }

  /** Stops reporting. */
  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
  }
}

/** An unsettled node checks this often, because seed names may resolve differently later. */
const CHECK_MS = 1_000;
