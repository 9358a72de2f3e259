/** Resolves the keys of queues whose defaults depend on the node's memory and disk. */
import { areImported } from './imported-limits.js';
import { type ConfiguredLimits, LIMITS } from './limits.js';

type Resolved = Pick<ConfiguredLimits, 'connectedQueuesBytesMax' | 'burstBytesMax'> &
  Partial<Pick<ConfiguredLimits, 'backlogAwaySecondsMax' | 'backlogWhileConnected'>>;
/** The keys of `limits` that the operator has set. */
export type GivenSettings = Partial<ConfiguredLimits>;

export interface QueueHost {
  readonly hasDisk: boolean;
  /** It is infinite without a limit. */
  readonly memoryBytes: number;
  /** The memory of the machine, if that is less than `memoryBytes`. */
  readonly usableBytes?: number;
  /** The size of the largest entry, which the defaults must hold. */
  readonly entryBytesMax: number;
}

const BUDGET_BYTES = LIMITS.connectedQueuesBytesMax.initial;
const BUDGET_BYTES_MIN = 2 * LIMITS.queueBytesMax.initial;

export function resolveQueueSettings(given: GivenSettings, host: QueueHost): Resolved {
  const queueBytesMax = Math.max(LIMITS.queueBytesMax.initial, host.entryBytesMax, given.queueBytesMax ?? 0);
  const defaultBudget = Math.max(
    Math.min(BUDGET_BYTES, Math.floor(host.memoryBytes / 4)),
    fitted(2 * queueBytesMax, given, host),
  );
  const budget = givenBudgetOf(given, host) ?? defaultBudget;
  return {
    connectedQueuesBytesMax: budget,
    burstBytesMax: given.burstBytesMax ?? Math.floor(Math.min(budget / 2, host.memoryBytes / 8)),
    ...(!host.hasDisk && { backlogAwaySecondsMax: 0, backlogWhileConnected: false }),
  };
}

/**
 * Lowers a budget that nobody has chosen for this node, if it exceeds half of the memory. A packet limit that the operator
 * has set keeps that half. An import's sizes suit another machine, so they give way to the usual quarter.
 */
function fitted(
  budget: number,
  given: GivenSettings,
  { memoryBytes, usableBytes = memoryBytes }: QueueHost,
): number {
  if (budget <= Math.max(BUDGET_BYTES_MIN, usableBytes / 2)) return budget;
  return Math.max(BUDGET_BYTES_MIN, Math.floor(usableBytes / (areImported(given) ? 4 : 2)));
}

/** An import writes the default budget of its own machine. Any other value is the operator's, and applies as it is. */
function givenBudgetOf(given: GivenSettings, host: QueueHost): number | undefined {
  const budget = given.connectedQueuesBytesMax;
  if (budget === undefined || !areImported(given)) return budget;
  return budget > Math.max(BUDGET_BYTES, 2 * host.entryBytesMax) ? budget : fitted(budget, given, host);
}
