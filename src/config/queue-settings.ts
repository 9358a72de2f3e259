/** Resolves the keys that concern the length of queues, and says which of them end their growth. */
import { OWN_BYTES_DEFAULT, OWN_MESSAGES_DEFAULT, QUEUE_LIMITS } from '../base/queue-limits.js';
import { type QueueSettings, queuePolicyOf } from '../base/queue-policy.js';
import { areImported } from './imported-limits.js';
import { type ConfiguredLimits, LIMITS, type Limits } from './limits.js';

type Resolved = Required<Omit<QueueSettings, 'mayGrow' | 'waitsWhenFull' | 'backlogAwaySecondsMax'>> &
  Pick<Limits, 'burstBytesMax'> &
  Pick<QueueSettings, 'backlogAwaySecondsMax'>;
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

/** Chooses the defaults so that none of them lifts a limit that the operator has set. */
export function resolveQueueSettings(given: GivenSettings, host: QueueHost): Resolved {
  const hasQueueLimits = QUEUE_LIMITS.some(key => given[key] !== undefined);
  const mayGrow = !hasQueueLimits && host.hasDisk;
  const queueBytesMax = given.queueBytesMax ?? Math.max(LIMITS.queueBytesMax.initial, host.entryBytesMax);
  const defaultBudget = Math.max(
    Math.min(BUDGET_BYTES, Math.floor(host.memoryBytes / 4)),
    fitted(2 * queueBytesMax, given, host),
  );
  const budget = givenBudgetOf(given, host) ?? (hasQueueLimits ? 0 : defaultBudget);
  const burstBytes = Math.floor(Math.min(budget / 2, host.memoryBytes / 8));
  return {
    queueMessagesMax: given.queueMessagesMax ?? LIMITS.queueMessagesMax.initial,
    queueBytesMax,
    queueDropPolicy: given.queueDropPolicy ?? LIMITS.queueDropPolicy.initial,
    connectedQueuesBytesMax: budget,
    burstBytesMax: given.burstBytesMax ?? (given.connectionBufferBytesMax === undefined ? burstBytes : 0),
    ...((!mayGrow || given.backlogAwaySecondsMax !== undefined) && {
      backlogAwaySecondsMax: given.backlogAwaySecondsMax ?? 0,
    }),
    backlogWhileConnected:
      given.backlogWhileConnected ?? (mayGrow && budget >= Math.min(defaultBudget, BUDGET_BYTES)),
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

/** Returns a warning if a cap has taken something from queues, unless the operator has set the key that restores it. */
export function capWarnings(given: GivenSettings, host: QueueHost): string[] {
  const [settings, defaults] = [given, {}].map(one => ({
    backlogAwaySecondsMax: LIMITS.backlogAwaySecondsMax.initial,
    ...resolveQueueSettings(one, host),
  })) as [Resolved, Resolved];
  const losses = [
    ['connectedQueuesBytesMax', 'connected', 'budgetBytes', 'connected sessions share no budget'],
    ['backlogWhileConnected', 'connected', 'growthSeconds', 'connected sessions do not grow on the disk'],
    ['backlogAwaySecondsMax', 'away', 'growthSeconds', 'absent sessions do not grow on the disk'],
  ] as const;
  const lost = losses.filter(
    ([key, kind, field]) =>
      given[key] === undefined &&
      queuePolicyOf(settings, kind)[field] === 0 &&
      queuePolicyOf(defaults, kind)[field] > 0,
  );
  if (lost.length === 0) return [];
  const caps = QUEUE_LIMITS.filter(key => given[key] !== undefined).map(key => `limits.${key}`);
  const cause =
    caps.length === 0
      ? `limits.connectedQueuesBytesMax (${settings.connectedQueuesBytesMax}) is below its default, which`
      : `setting ${caps.join(' and ')}`;
  const keys = lost.map(([key]) => `limits.${key}`).join(', ');
  const effects = lost.map(([, , , effect]) => effect).join(', ');
  return [`${cause} ends the growth of queues: ${effects}; set ${keys} to choose that yourself`];
}

/** Returns a warning if a bridge or a queue has a limit that looks like a raise, but ends its growth. */
export function ownCapWarnings(
  key: string,
  messagesMax: number | undefined,
  bytesMax: number | undefined,
): string[] {
  const isLowered =
    (messagesMax ?? OWN_MESSAGES_DEFAULT) < OWN_MESSAGES_DEFAULT ||
    (bytesMax ?? OWN_BYTES_DEFAULT) < OWN_BYTES_DEFAULT;
  if (isLowered || (messagesMax ?? bytesMax) === undefined) return [];
  return [
    `setting a limit of ${key} ends the growth of its queue: it holds at most ${messagesMax ?? OWN_MESSAGES_DEFAULT} messages and ${bytesMax ?? OWN_BYTES_DEFAULT} bytes; without either limit it grows while the disk has room`,
  ];
}
