import type { Forecast } from '../../../common/clients/clients.js';
import { encodeOrigin, type Origin } from '../../../common/contract/origin.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { groupKey, matchesBytes } from '../../../common/topic/topic.js';
import type { Publication } from '../message/publication.js';
import { NONE } from '../message/receivers.js';
import type { Source } from '../message/source.js';
import type { Topic } from '../message/topic.js';
import type { TopicGroup } from '../message/topic-group.js';

/**
 * The filters of a bridge or a queue, as every publishing thread knows them from the configuration. A message that matches
 * gets its origin (contract/origin.ts). A tap is no route: stored messages reach their session through its subscriptions,
 * also from a node that lacks the tap.
 */
export interface Tap {
  /** A tenant, or `ALL_TENANTS`. */
  readonly tenant: string;
  /** The client id of the tap's owner, whose own messages the tap ignores. */
  readonly clientId: string;
  readonly filters: readonly string[];
  /** True to store QoS 0 messages in the owner's session. Their publishers do not wait for that. */
  readonly storesQos0?: boolean;
  /** Returns an encoded user property for the stored copy of such a message, which precedes the publisher's properties. */
  readonly propertyOf?: ((topic: Topic, source: Source) => Buffer | undefined) | undefined;
  /** Says what `receive` would do with a message. */
  readonly forecast?: (qos: number, payloadBytes: number, tenant: string) => Forecast;
  /** True if clients wait while the owner's session is full (mqtt/dispatch/queue-gates.ts). */
  readonly waitsWhenFull?: boolean;
  /** The shared group whose members get the messages from the owner, and therefore not from their publishers. */
  readonly group?: string;
  /** Gets a copy of each message in the publisher's thread. */
  readonly receive?: ((publication: Publication, tenant: string) => void) | undefined;
  /** Gives such an owner a message from another queue, with its record id. Returns false if it does not take it. */
  readonly offer?: (publication: Publication, id: readonly number[], tenant: string) => boolean;
}

/** The taps of one thread. */
export class Taps {
  /** True unless a bridge or a queue has a tap. */
  isEmpty = true;
  private readonly byFeature = new Map<string, readonly Tap[]>();
  private readonly byTenant = new Map<string, Tap[]>();
  /** The taps for all tenants. The lists of `byTenant` include them. */
  private common: readonly Tap[] = NONE;
  private readonly origins = new WeakMap<Origin, Buffer>();
  private lastTopic: Topic | null = null;
  private lastMatched: readonly Tap[] = NONE;

  /** Replaces the taps of one feature. */
  set(feature: string, taps: readonly Tap[]): void {
    const { byFeature, byTenant } = this;
    byFeature.set(feature, taps);
    byTenant.clear();
    const all = [...byFeature.values()].flat();
    this.common = all.filter(({ tenant }) => tenant === ALL_TENANTS);
    for (const tap of all.filter(({ tenant }) => tenant !== ALL_TENANTS)) {
      const ofTenant = byTenant.get(tap.tenant) ?? [...this.common];
      ofTenant.push(tap);
      byTenant.set(tap.tenant, ofTenant);
    }
    this.isEmpty = all.length === 0;
    this.lastTopic = null;
    this.lastMatched = NONE;
  }

  matches(topic: Topic): boolean {
    return this.of(topic).length > 0;
  }

  /** Returns whether the name at [start, end) matches the same taps as a topic. */
  areSame(topic: Topic, bytes: Buffer, start: number, end: number): boolean {
    const matched = this.of(topic);
    for (const tap of this.inTenant(topic.tenant.name)) {
      let isMatch = false;
      for (const filter of tap.filters) isMatch ||= matchesBytes(filter, bytes, start, end);
      if (isMatch !== matched.includes(tap)) return false;
    }
    return true;
  }

  /** Returns whether the publisher's thread has stored a QoS 0 message for a tap's owner, which then needs no live copy. */
  hasStoredFor(clientId: string, { qos, origin, topic }: Publication): boolean {
    // A message without an origin comes from a node that lacks the tap.
    if (qos > 0 || origin === null || topic!.isReserved) return false;
    return this.of(topic!).some(tap => tap.clientId === clientId && tap.storesQos0);
  }

  offerOf(tenant: string, clientId: string): Tap['offer'] {
    return this.inTenant(tenant).find(tap => tap.clientId === clientId)?.offer;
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
    return this.inTenant(tenant).filter(tap => tap.clientId === clientId);
  }

  private inTenant(tenant: string): readonly Tap[] {
    return this.byTenant.get(tenant) ?? this.common;
  }

  of(topic: Topic): readonly Tap[] {
    if (this.isEmpty) return NONE;
    if (topic === this.lastTopic) return this.lastMatched;
    const isMatching = (filter: string) => matchesBytes(filter, topic.topicBytes);
    this.lastTopic = topic;
    const taps = this.inTenant(topic.tenant.name);
    this.lastMatched = taps.length === 0 ? NONE : taps.filter(tap => tap.filters.some(isMatching));
    return this.lastMatched;
  }

  /** Returns the encoding of a publisher, which is made once for all its messages. */
  encode(origin: Origin): Buffer {
    let bytes = this.origins.get(origin);
    if (bytes === undefined) this.origins.set(origin, (bytes = encodeOrigin(origin)));
    return bytes;
  }
}
