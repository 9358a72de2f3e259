/** Situations that have found faults. */
import type { ClientSituation, Situation } from './situation.js';

/** The other absent member of the group may take the message, and pass it on when the receiver has emptied its queue. */
export const FULL_ABSENT_MEMBER: ClientSituation = {
  message: { topic: 't/a', qos: 1, payloadBytes: 0 },
  nodes: [1, 0, 1],
  backlog: 3,
  isOverQueueQuota: false,
  receiver: 'client',
  state: 'away',
  version: 5,
  isPersistent: true,
  properties: {},
  subscriptions: [{ filter: '$share/g/t/a', qos: 1 }],
  rival: 'away',
  rules: [{ permission: 'allow', action: 'all', topic: '#' }],
  areRulesEarly: false,
  limits: {},
  isOverRate: false,
  tenant: 'own',
};

export const CASES: readonly Situation[] = [
  // The shared subscription is removed when the session is resumed, and the other one allows its queued copy.
  {
    message: { topic: 't/a', qos: 1, payloadBytes: 4 },
    nodes: [2, 0, 1],
    backlog: 1,
    isOverQueueQuota: false,
    receiver: 'client',
    state: 'away',
    version: 5,
    isPersistent: true,
    properties: {},
    subscriptions: [
      { filter: 't/#', qos: 0 },
      { filter: '$oshare/h/t/+', qos: 1 },
    ],
    rival: 'none',
    rules: [{ permission: 'allow', action: 'subscribe', topic: 't/#', qos: [0] }],
    areRulesEarly: false,
    limits: { inflightOutboundMax: 1 },
    isOverRate: false,
    tenant: 'own',
  },
];
