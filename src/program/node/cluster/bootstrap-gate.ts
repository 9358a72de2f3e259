import type { UnderlayMachine } from '../../../cluster/underlay/underlay.js';
import type { Clock } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import type { NodeClusterStatus } from '../../../storage/store/relay/main-side.js';

/**
 * A node settles this long after it finds another host. By then it has received the other hosts' shared map, which
 * lists their key spaces.
 */
const FOUND_MS = 1_500;
/**
 * A node that is alone waits this long. If it has come back with an empty disk, its cluster asks for it several times
 * meanwhile (underlay/joins/missing-stores.ts).
 */
const LONE_MS = 2_000;

/**
 * Tells this node's stores which hosts are in the view and whether the node is settled. Until the node is settled, its
 * stores must not bootstrap a key space or issue any other balancer command.
 *
 * A node settles a moment after it has found another host, or has started alone. It does not settle while other hosts
 * tell of data whose stores it has not seen yet, or while it is empty and sees too few nodes to found a cluster
 * (join-watch.ts). It stays settled until it leaves or is evicted.
 *
 * An empty node that may found a cluster alone, because `cluster.bootstrapExpect` is 1, can bootstrap a second key
 * space behind a partition. If nothing was written to that key space, it is discarded when the nodes meet
 * (kv/balance/redundant.ts); otherwise the node is refused (underlay/admission/conflicts.ts). A node that has ever seen
 * a key space never bootstraps another, alone or with new nodes (bootstrap-marker.ts), because after a power failure
 * the nodes that hold the data may be the last to return.
 */
export class BootstrapGate implements Closable {
  isSettled = false;
  private readonly machine: UnderlayMachine;
  private readonly clock: Clock;
  private readonly onStatus: (status: NodeClusterStatus) => void;
  private readonly mustWait: () => boolean;
  private hasOtherHosts = false;
  /** When `hasOtherHosts` last changed; initially when the cluster port opened. */
  private sinceMs: number | undefined;
  private lastReported = '';
  private timer: NodeJS.Timeout | undefined;
  private isClosed = false;

  constructor(
    machine: UnderlayMachine,
    clock: Clock,
    onStatus: (status: NodeClusterStatus) => void,
    mustWait: () => boolean,
  ) {
    this.machine = machine;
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
    const waitMs = this.hasOtherHosts ? FOUND_MS : LONE_MS;
    const dueMs = this.mustWait() ? Number.POSITIVE_INFINITY : sinceMs + waitMs;
    if (nowMs >= dueMs) this.isSettled = true;
    else this.timer = setTimeout(() => this.check(), Math.ceil(Math.min(dueMs - nowMs, CHECK_MS)));
  }

  /** Stops reporting. */
  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
  }
}

/** An unsettled node checks this often, because the reasons to wait can end without a change of the view. */
const CHECK_MS = 1_000;
