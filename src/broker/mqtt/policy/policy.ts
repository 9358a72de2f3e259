import { QUEUE_LIMITS, strictLimitsOf } from '../../../common/base/queue-limits.js';
import type { QueueLimits } from '../../../common/contract/inbox.js';
import type { TopicLimits } from '../../../common/topic/topic.js';
import type { DecoderLimits } from '../../codec/decoder.js';
import { AGREED_FEATURES, AGREED_LIMITS } from '../../config/agreed.js';
import type { Features, Limits, TenantLimits } from '../../config/limits.js';
import { CAPPED_LIMITS, NO_SETTINGS, type Quotas, type Settings } from '../../tenants/settings.js';

/** The settings in force for a client: those of the node, its tenant's over them, and its listener's over both. */
export interface Policy {
  readonly limits: TenantLimits;
  readonly decoderLimits: DecoderLimits;
  readonly features: Features;
  /** This is the node's own object unless the tenant lowers a limit of topics. */
  readonly topicLimits: TopicLimits;
  /** The limits that a stored session must be given, or undefined if it has those of the node. */
  readonly queueLimits: QueueLimits | undefined;
  readonly quotas: Quotas;
  /** The reason why the tenant's clients are refused, or undefined if it is active. */
  readonly refusal: string | undefined;
  readonly rules: Rules;
  /** For an internal session, the policy of its tenant. Null for all others, which share that one. */
  readonly ofTenant: Policy | null;
  /** The settings that the tenant has of its own. */
  readonly tenant: Settings;
  /** Null unless the client's listener has settings of its own. */
  readonly listener: ListenerOverrides | null;
}

/**
 * The rules that hold for clients. The operator has configured the internal sessions of bridges, sinks and queues, so
 * those are exempt.
 */
const CLIENT_RULES = {
  /** The CONNECT must keep to the limits, may not have a reserved id, and may be refused, delayed or redirected. */
  isScreened: true,
  /** The session counts as a connection of its tenant, whose quotas of connections, sessions and subscriptions can refuse it. */
  hasQuotas: true,
  /** The tenant's features and limits decide which subscriptions the session may have. */
  hasFilterLimits: true,
  /** The session must reconnect if new settings take back what its CONNACK has granted. */
  dependsOnConnack: true,
  /** The session has a login, so its will is judged by its listener's rules and the plugin. */
  hasLogin: true,
  /** The tenant's bans apply. Its own key can add them, so they must not stop the operator's bridges. */
  hasTenantBans: true,
  /** The session expires. Otherwise it stays until the operator ends it. */
  expires: true,
  /** Answers wait for retained and resumed messages (retained/output-order.ts). */
  ordersOutput: true,
  /** The rates of the client and its tenant apply. */
  hasRates: true,
};

type Rules = Readonly<typeof CLIENT_RULES>;

const BRIDGE_RULES: Rules = {
  isScreened: false,
  hasQuotas: false,
  hasFilterLimits: false,
  dependsOnConnack: true,
  hasLogin: false,
  hasTenantBans: false,
  expires: false,
  ordersOutput: false,
  hasRates: true,
};

/** A sink or a queue publishes nothing through its session, and sends nothing to a client. */
const RECEIVER_RULES: Rules = { ...BRIDGE_RULES, dependsOnConnack: false, hasRates: false };

/** The SUBSCRIBE of a sink may be larger than its tenant's packets. */
const ANY_PACKET: DecoderLimits = {
  packetBytesMax: Number.POSITIVE_INFINITY,
  connectBytesMax: Number.POSITIVE_INFINITY,
};

/** The settings of a node. A reload changes the objects in place. */
export interface NodeSettings {
  readonly limits: Limits;
  readonly features: Features;
  readonly topicLimits: TopicLimits;
}

/** Returns the policy of connections before their login, and of tenants without settings. */
export function nodePolicyOf({ limits, features, topicLimits }: NodeSettings): Policy {
  return {
    limits,
    decoderLimits: limits,
    features,
    topicLimits,
    queueLimits: undefined,
    quotas: NO_SETTINGS.quotas,
    refusal: undefined,
    rules: CLIENT_RULES,
    ofTenant: null,
    tenant: NO_SETTINGS,
    listener: null,
  };
}

/** Returns the policy of an internal session, which brings the limits of its queue. */
export function internalPolicyOf(
  ofTenant: Policy,
  own: QueueLimits & { readonly receiver?: object },
): Policy {
  const policy = { ...ofTenant, queueLimits: own, rules: BRIDGE_RULES, ofTenant };
  return own.receiver === undefined
    ? policy
    : { ...policy, decoderLimits: ANY_PACKET, rules: RECEIVER_RULES };
}

export function tenantPolicyOf(policy: Policy): Policy {
  return policy.ofTenant ?? policy;
}

export function policyOver(node: NodeSettings, own: Settings, refusal: string | undefined): Policy {
  const limits = { ...node.limits, ...own.limits };
  for (const key of CAPPED_LIMITS) limits[key] = Math.min(limits[key], node.limits[key]);
  const hasQueueLimits = QUEUE_LIMITS.some(key => key in own.limits);
  limits.strictLimits |= strictLimitsOf(own.limits);
  const { topicLevelsMax: levelsMax, topicLevelBytesMax: levelBytesMax, topicBytesMax } = limits;
  const lowersTopics =
    levelsMax < node.limits.topicLevelsMax ||
    levelBytesMax < node.limits.topicLevelBytesMax ||
    topicBytesMax < node.limits.topicBytesMax;
  const inForce = Object.keys(own.limits).length === 0 ? node.limits : limits;
  return {
    limits: inForce,
    decoderLimits: inForce,
    features: Object.keys(own.features).length === 0 ? node.features : { ...node.features, ...own.features },
    topicLimits: lowersTopics ? { levelsMax, levelBytesMax, topicBytesMax } : node.topicLimits,
    queueLimits: hasQueueLimits ? limits : undefined,
    quotas: own.quotas,
    refusal,
    rules: CLIENT_RULES,
    ofTenant: null,
    tenant: own,
    listener: null,
  };
}

export type Overrides = Pick<Settings, 'limits' | 'features'>;

/** The limits and features that a listener has of its own. A reload that changes them replaces the object. */
export class ListenerOverrides {
  readonly name: string;
  readonly own: Overrides;
  /** The policies of the listener's clients, by the policy of their tenant. */
  private readonly policies = new WeakMap<Policy, Policy>();

  constructor(name: string, own: Overrides) {
    this.name = name;
    this.own = own;
  }

  over(node: NodeSettings, ofTenant: Policy): Policy {
    let policy = this.policies.get(ofTenant);
    if (policy === undefined) {
      const { tenant, refusal } = ofTenant;
      const limits = { ...tenant.limits, ...this.own.limits };
      const features = { ...tenant.features, ...this.own.features };
      policy = { ...policyOver(node, { ...tenant, limits, features }, refusal), tenant, listener: this };
      this.policies.set(ofTenant, policy);
    }
    return policy;
  }
}

/** Returns the name of the listener if the limits of a client's queue are its own. */
export function queueListenerOf({ listener }: Policy): string | undefined {
  return listener !== null && QUEUE_LIMITS.some(key => key in listener.own.limits)
    ? listener.name
    : undefined;
}

export function haveSameQueueLimits(one: Policy, other: Policy): boolean {
  return [...QUEUE_LIMITS, 'strictLimits' as const].every(
    key => one.queueLimits?.[key] === other.queueLimits?.[key],
  );
}

export function servesVersion({ mqtt31, mqtt311, mqtt5 }: Features, version: number): boolean {
  return version === 5 ? mqtt5 : version === 4 ? mqtt311 : mqtt31;
}

/** Returns whether `now` takes back something that a connection was granted under `before`. */
export function revokesAgreement(before: Policy, now: Policy, version: number): boolean {
  return (
    (servesVersion(before.features, version) && !servesVersion(now.features, version)) ||
    AGREED_LIMITS.some(key => now.limits[key] < before.limits[key]) ||
    AGREED_FEATURES.some(key => before.features[key] && !now.features[key])
  );
}
