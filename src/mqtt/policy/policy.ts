import { QUEUE_LIMITS } from '../../base/queue-limits.js';
import type { QueueLimits } from '../../contract/inbox.js';
import { CAPPED_LIMITS, type Quotas, type Settings } from '../../tenants/settings.js';
import type { TopicLimits } from '../../topic/topic.js';
import type { Features, Limits } from '../mqtt.js';

/** The settings in force for a tenant's clients: those of the node, with the tenant's own over them. */
export interface Policy {
  readonly limits: Limits;
  readonly features: Features;
  /** This is the node's own object unless the tenant lowers a limit of topics. */
  readonly topicLimits: TopicLimits;
  /** The limits that stored sessions must be given, or undefined if the tenant has those of the node. */
  readonly queueLimits: QueueLimits | undefined;
  readonly quotas: Quotas;
  /** The reason why the tenant's clients are refused, or undefined if it is active. */
  readonly refusal: string | undefined;
}

export function policyOver(node: Policy, own: Settings, refusal: string | undefined): Policy {
  const limits = { ...node.limits, ...own.limits };
  for (const key of CAPPED_LIMITS) limits[key] = Math.min(limits[key], node.limits[key]);
  const hasQueueLimits = QUEUE_LIMITS.some(key => key in own.limits);
  // A tenant's own queue limits hold for its connected sessions too.
  if (hasQueueLimits) limits.connectedQueuesBytesMax = 0;
  const { topicLevelsMax: levelsMax, topicLevelBytesMax: levelBytesMax, topicBytesMax } = limits;
  const lowersTopics =
    levelsMax < node.limits.topicLevelsMax ||
    levelBytesMax < node.limits.topicLevelBytesMax ||
    topicBytesMax < node.limits.topicBytesMax;
  return {
    limits: Object.keys(own.limits).length === 0 ? node.limits : limits,
    features: Object.keys(own.features).length === 0 ? node.features : { ...node.features, ...own.features },
    topicLimits: lowersTopics ? { levelsMax, levelBytesMax, topicBytesMax } : node.topicLimits,
    queueLimits: hasQueueLimits ? limits : undefined,
    quotas: own.quotas,
    refusal,
  };
}

export function haveSameQueueLimits(one: Policy, other: Policy): boolean {
  return QUEUE_LIMITS.every(key => one.queueLimits?.[key] === other.queueLimits?.[key]);
}

export function servesVersion({ mqtt31, mqtt311, mqtt5 }: Features, version: number): boolean {
  return version === 5 ? mqtt5 : version === 4 ? mqtt311 : mqtt31;
}

/** A client and the broker agree on these in CONNECT and CONNACK, and MQTT cannot change them afterwards. */
const AGREED_LIMITS = [
  'packetBytesMax',
  'keepAliveSecondsMax',
  'inflightInboundMax',
  'inflightOutboundMax',
  'topicAliasMax',
  'qosMax',
  'sessionExpirySecondsMax',
] as const;
const AGREED_FEATURES = ['retain', 'wildcards', 'sharedSubscriptions', 'subscriptionIdentifiers'] as const;

/** Returns whether `now` takes back something that a connection was granted under `before`. */
export function revokesAgreement(before: Policy, now: Policy, version: number): boolean {
  return (
    (servesVersion(before.features, version) && !servesVersion(now.features, version)) ||
    AGREED_LIMITS.some(key => now.limits[key] < before.limits[key]) ||
    AGREED_FEATURES.some(key => before.features[key] && !now.features[key])
  );
}
