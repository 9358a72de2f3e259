import type { Problem } from './alarm-kinds.js';

/**
 * Estimates the memory that a node would need if all its clients acted at once, as they do after an outage, and phrases the
 * alarm `fleet`. The memory of an idle client is measured on this node, because TLS, sessions and subscriptions decide it.
 */

export interface FleetReading {
  readonly connections: number;
  /** The memory that counts against the node's limit, and that limit. */
  readonly usedBytes: number;
  readonly limitBytes: number;
}

const MIB = 2 ** 20;
/** The memory that a device adds while its whole fleet acts, as `npm run perf -- fleet-day` measures it. */
const SURGE_BYTES = 2800;
/** Clients count as a fleet once their surge would take this share of the limit. Fewer cannot be told from other uses of memory. */
const FLEET_SHARE_MIN = 1 / 64;
/** The cost of a client is the lowest of this period, so that a burst of messages or garbage does not count. */
const WINDOW_MS = 300_000;
/** A cost counts only if it was measured with this share of today's clients, because its error is multiplied by their number. */
const MEASURED_SHARE_MIN = 3 / 4;
/** The suggested limit of connections keeps the peak within this share of the memory. Garbage may take a further eighth. */
const FITTING_SHARE = 0.8;

export class FleetEstimate {
  /** The memory of the node without its fleet. */
  private baseBytes = Number.POSITIVE_INFINITY;
  private costs: { readonly atMs: number; readonly connections: number; readonly clientBytes: number }[] = [];

  /** Takes a reading, and describes the problem if the fleet's peak would exceed the limit. Call it once a second. */
  update(reading: FleetReading, atMs: number): Problem | undefined {
    const { connections, usedBytes, limitBytes } = reading;
    if (connections * SURGE_BYTES <= limitBytes * FLEET_SHARE_MIN) {
      this.baseBytes = usedBytes;
      this.costs = [];
      return undefined;
    }
    const baseBytes = Math.min(this.baseBytes, usedBytes);
    this.baseBytes = baseBytes;
    this.costs = this.costs.filter(
      cost => atMs - cost.atMs < WINDOW_MS && cost.connections >= connections * MEASURED_SHARE_MIN,
    );
    this.costs.push({ atMs, connections, clientBytes: (usedBytes - baseBytes) / connections });
    const activeBytes = Math.min(...this.costs.map(({ clientBytes }) => clientBytes)) + SURGE_BYTES;
    const peakBytes = baseBytes + connections * activeBytes;
    const fitting = roundedDown((limitBytes * FITTING_SHARE - baseBytes) / activeBytes);
    // A node that is full without its clients has the alarm `memory`, and no limit of connections would help it.
    if (peakBytes <= limitBytes || fitting === 0) return undefined;
    return {
      what: `If its ${connections} clients acted at once, as after an outage, the node would need about ${Math.ceil(peakBytes / MIB)} MiB of memory. Its limit is ${Math.floor(limitBytes / MIB)} MiB.`,
      remedy: `Give the node more memory, or set limits.connectionsMax to ${fitting} and add nodes for the other clients.`,
    };
  }
}

/** Rounds down to two significant digits. */
function roundedDown(count: number): number {
  if (count < 1) return 0;
  const step = 10 ** Math.max(0, Math.floor(Math.log10(count)) - 1);
  return Math.floor(count / step) * step;
}
