import type { Forecast } from '../../clients/clients.js';
import { insertTarget } from '../../contract/inbox-messages.js';
import { encodeOrigin, type Origin } from '../../contract/origin.js';
import { groupKey, matchesBytes } from '../../topic/topic.js';
import type { Publication } from '../message/publication.js';
import { NONE } from '../message/receivers.js';
import type { Source } from '../message/source.js';
import type { Topic } from '../message/topic.js';
import type { TopicGroup } from '../message/topic-group.js';
import type { Router } from '../routing/router.js';

/**
 * The filters of a bridge or a queue, as every publishing thread knows them from the configuration. A message that matches
 * gets its origin (contract/origin.ts). A tap is no route: stored messages reach their session through its subscriptions,
 * also from a node that lacks the tap.
 */
export interface Tap {
  readonly tenant: string;
  /** The client id of the tap's owner, whose own messages the tap ignores. */
  readonly clientId: string;
  readonly filters: readonly string[];
  /** True to store QoS 0 messages in the owner's session. Their publishers do not wait for that. */
  readonly storesQos0?: boolean;
  /** Says what `receive` would do with a message. */
  readonly forecast?: (qos: number, payloadBytes: number) => Forecast;
  /** True if clients wait while the owner's session is full (mqtt/dispatch/queue-gates.ts). */
  readonly waitsWhenFull?: boolean;
  /** The shared group whose members get the messages from the owner, and therefore not from their publishers. */
  readonly group?: string;
  /** Gets a copy of each message in the publisher's thread. */
  readonly receive?: ((publication: Publication) => void) | undefined;
  /** Gives such an owner a message from another queue, with its record id. Returns false if it does not take it. */
  readonly offer?: (publication: Publication, id: readonly number[]) => boolean;
}

/** Stores QoS 0 messages. It never repeats an insert, and the call counts a failure as a drop. */
const QOS0_SOURCE: Source = {
  sourceKey: 0,
  clientId: '',
  attachment: 0,
  supportsReasonCodes: true,
  settle: () => undefined,
  onStoreLost: () => undefined,
};

const NO_CLIENT: Origin = { clientId: '', user: '' };

/** Replaces the taps of one feature in a thread. */
export function setTaps(router: Router, feature: string, taps: readonly Tap[]): void {
  const byFeature = new Map(router.taps?.byFeature).set(feature, taps);
  router.taps = [...byFeature.values()].flat().length === 0 ? null : new Taps(router, byFeature);
}

export class Taps {
  readonly byFeature: ReadonlyMap<string, readonly Tap[]>;
  private readonly router: Router;
  private readonly byTenant = new Map<string, Tap[]>();
  private readonly origins = new WeakMap<Origin, Buffer>();
  private lastTopic: Topic | null = null;
  private lastMatched: readonly Tap[] = NONE;

  constructor(router: Router, byFeature: ReadonlyMap<string, readonly Tap[]>) {
    this.router = router;
    this.byFeature = byFeature;
    for (const tap of [...byFeature.values()].flat()) {
      const ofTenant = this.byTenant.get(tap.tenant) ?? [];
      ofTenant.push(tap);
      this.byTenant.set(tap.tenant, ofTenant);
    }
  }

  matches(topic: Topic): boolean {
    return this.of(topic).length > 0;
  }

  offerOf(tenant: string, clientId: string): Tap['offer'] {
    return this.byTenant.get(tenant)?.find(tap => tap.clientId === clientId)?.offer;
  }

  /** Applies the matching taps to a message that was published on this thread, before it goes to any receiver. */
  apply(publication: Publication, publisher: Source): void {
    const topic = publication.topic!;
    for (const { clientId, storesQos0, receive } of this.of(topic)) {
      publication.origin ??= this.encode(publisher.identity ?? NO_CLIENT);
      if (clientId === publisher.clientId) continue;
      if (receive !== undefined) receive(publication.compactCopy());
      else if (storesQos0 && publication.qos === 0 && !topic.isReserved)
        this.store(publication, publisher, clientId);
      else continue;
      publication.receivers++;
    }
  }

  /** Returns those of a topic's shared groups that the publisher serves itself. */
  servedGroups(topic: Topic, publisher: Source): readonly TopicGroup[] {
    const { groups, spans } = topic.receivers;
    // Without a stored subscriber, the owner has not subscribed yet.
    if (groups.length === 0 || spans === null) return groups;
    const taps = this.of(topic).filter(({ group, clientId }) => group && clientId !== publisher.clientId);
    if (taps.length === 0) return groups;
    return groups.filter(({ key }) => !taps.some(({ group }) => key.startsWith(groupKey(group!, false, ''))));
  }

  ofOwner(tenant: string, clientId: string): readonly Tap[] {
    return this.byTenant.get(tenant)?.filter(tap => tap.clientId === clientId) ?? NONE;
  }

  of(topic: Topic): readonly Tap[] {
    if (topic === this.lastTopic) return this.lastMatched;
    const isMatching = (filter: string) => matchesBytes(filter, topic.topicBytes);
    this.lastTopic = topic;
    this.lastMatched =
      this.byTenant.get(topic.tenant.name)?.filter(tap => tap.filters.some(isMatching)) ?? NONE;
    return this.lastMatched;
  }

  private encode(origin: Origin): Buffer {
    let bytes = this.origins.get(origin);
    if (bytes === undefined) this.origins.set(origin, (bytes = encodeOrigin(origin)));
    return bytes;
  }

  private store(publication: Publication, publisher: Source, clientId: string): void {
    const owner = insertTarget({ clientId, qos: 1, retain: publication.retain });
    if (publisher.awaitsTaps) return this.router.insertOne(publication, publisher, owner);
    const copy = publication.compactCopy().cloneForRepublish();
    copy.topic = publication.topic;
    this.router.insertOne(copy, QOS0_SOURCE, owner, publisher.storeRoute);
  }
}
