/**
 * Foresees what a message would come to at one client, for `shoalmq explain`. It follows the path of a PUBLISH, and asks
 * the functions that decide there. It publishes nothing and counts nothing.
 */

import { duration } from '../../../common/base/duration.js';
import type { Forecast } from '../../../common/clients/clients.js';
import {
  type CopyForecast,
  dropped,
  later,
  maybe,
  type Probe,
  refused,
} from '../../../common/clients/forecast.js';
import { counted, quote } from '../../../common/clients/words.js';
import { DROP_TEXTS } from '../../../common/contract/drops.js';
import { NO_CAPACITY } from '../../../common/contract/message.js';
import { queueEntryBytes } from '../../../common/contract/queue-entry.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import {
  isReceipt,
  isUnstored,
  matches,
  PROTOCOL_TOPIC_LIMITS,
  parseFilter,
} from '../../../common/topic/topic.js';
import { plainPublishLength } from '../../codec/publish-encoder.js';
import { AMOUNT } from '../../tenants/tenants.js';
import type { ListenerAccess } from '../connection/listener-access.js';
import { sentLength } from '../connection/sender.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import { subscriptionsTo } from '../delivery/read-acl.js';
import { costOf } from '../message/message-content.js';
import type { TenantAccount } from '../policy/account.js';
import type { Policy } from '../policy/policy.js';
import { denialOf, mayReceive } from '../policy/read-rights.js';
import { topicViolation } from '../publish/publish-checks.js';
import type { Filter } from '../routing/local-routes.js';
import type { Session } from '../session/session.js';
import type { Shard } from '../shard.js';
import { delayOf } from '../tenants/delayed-publish.js';
import { type QueueClient, QueueForecast } from './queue-forecast.js';

/** A client as one thread knows it. `login` is that of its last connection if it has none now. */
export interface Recipient extends QueueClient {
  readonly login: { readonly identity: Identity; readonly access: ListenerAccess } | undefined;
}

/** One copy of the message, for one subscription or for all that share it. */
interface Copy {
  readonly qos: number;
  readonly ids: readonly number[];
  readonly shared?: { readonly filter: string; readonly group: string } | undefined;
}

interface Match extends Copy {
  readonly filter: string;
  readonly hasOwnCopy: boolean;
  readonly isReadable: boolean;
}

const READ_FASTER =
  'Make the client read and acknowledge faster, or spread its load over a shared subscription.';
const RAISE_QUOTA =
  'Raise that quota, or empty the queues that "shoalmq clients list --largest-queues" shows.';
const RAISE_RATES = "Raise the tenant's quotas.messagesOutPerSecondMax or quotas.bytesOutPerSecondMax.";

export class Forecaster {
  private readonly shard: Shard;
  private readonly account: TenantAccount;
  private readonly probe: Probe;
  private readonly recipient: Recipient;
  private readonly topicBytes: Buffer;
  private readonly matches: readonly Match[];

  constructor(shard: Shard, tenant: string, probe: Probe, recipient: Recipient) {
    this.shard = shard;
    this.account = shard.tenants.accountOf(tenant);
    this.probe = probe;
    this.recipient = recipient;
    this.topicBytes = Buffer.from(probe.topic);
    this.matches =
      recipient.session === undefined ? this.storedMatches() : this.liveMatches(recipient.session);
  }

  /** Returns the reason why the message would not get as far as the client's subscriptions, if there is one. */
  obstacle(): Forecast | undefined {
    return this.refusal(this.account.policy) ?? this.delay() ?? this.denial();
  }

  /** Returns undefined unless the client gets its messages from a tap. */
  tapped(clientId: string): Forecast | undefined {
    const { topic, qos, payloadBytes } = this.probe;
    const tap = this.shard.dispatcher.taps
      .ofOwner(this.account.name, clientId)
      .find(({ forecast }) => forecast);
    if (tap === undefined) return undefined;
    return tap.filters.some(filter => matches(filter, topic))
      ? tap.forecast!(qos, payloadBytes, this.account.name)
      : refused('no-subscription', 'no filter of the sink matches the topic', 'Add one to its topics.');
  }

  copies(): CopyForecast[] {
    const readable = this.matches.filter(({ isReadable }) => isReadable);
    const copies: Copy[] = readable.filter(({ hasOwnCopy }) => hasOwnCopy);
    const parts = readable.filter(({ hasOwnCopy }) => !hasOwnCopy);
    if (parts.length > 0)
      copies.push({ qos: Math.max(...parts.map(({ qos }) => qos)), ids: parts.flatMap(({ ids }) => ids) });
    // A copy that is denied or too large takes a place in the queue, because it is dropped only when it leaves it.
    const rivals = this.matches.length - readable.length + copies.filter(copy => this.tooLarge(copy)).length;
    return copies.map(
      copy => this.asJob(copy) ?? { forecast: this.forecastOf(copy, rivals), shared: copy.shared },
    );
  }

  /** Returns the name of the queue of which the copy would be a job, if there is one. */
  private queueOf({ shared }: Copy): string | undefined {
    if (!shared?.filter.startsWith('$share/')) return undefined;
    const collected = this.shard.sessions.queues?.get(this.account.name)?.get(shared.group);
    return collected !== undefined && matches(collected, this.probe.topic) ? shared.group : undefined;
  }

  private asJob(copy: Copy): CopyForecast | undefined {
    const queue = this.queueOf(copy);
    if (queue === undefined) return undefined;
    const cause = `the queue "${queue}" would keep the message, and hand it to one of its connected members`;
    const tooLarge = this.tooLarge(copy);
    return { forecast: tooLarge ? { ...tooLarge, drop: undefined } : maybe('shared-group', cause), queue };
  }

  private liveMatches(session: Session): Match[] {
    const { topic } = this.probe;
    return subscriptionsTo(session, topic).map(one => ({
      filter: one.group?.filter ?? one.filter,
      qos: one.qos,
      ids: one.ids ?? [],
      shared: one.group === null ? undefined : { filter: one.filter, group: one.group.group },
      hasOwnCopy: one.hasOwnCopy || one.group !== null,
      isReadable: session.readAcl?.allows(one, topic) !== false,
    }));
  }

  /** A stored subscription is judged as it will be when the same user resumes the session. */
  private storedMatches(): Match[] {
    const { topic, subscriptions } = this.probe;
    const { login } = this.recipient;
    const all = subscriptions.map(({ filter: text, group, qos, subscriptionId }): Match => {
      const { filter } = parseFilter(text, PROTOCOL_TOPIC_LIMITS) as Filter;
      const ids = subscriptionId === undefined ? [] : [subscriptionId];
      return {
        filter,
        qos,
        ids,
        shared: group === undefined ? undefined : { filter: text, group },
        hasOwnCopy:
          group !== undefined || (ids.length > 0 && this.recipient.policy.features.copyPerSubscription),
        isReadable:
          login === undefined || mayReceive(login.access.authorizer, login.identity, topic, filter, qos),
      };
    });
    if (login === undefined) return all;
    const allows = (filter: string, qos: number) =>
      login.access.authorizer.maySubscribe(login.identity, filter, qos);
    // A shared subscription that is not allowed as a whole will be removed. `ReadAcl.allowsQueued` then judges its copy by the
    // remaining subscriptions, and by the topic.
    const kept = all.filter(
      one => one.shared === undefined || this.queueOf(one) !== undefined || allows(one.filter, one.qos),
    );
    const isCovered = kept.some(({ isReadable }) => isReadable);
    return all.map(one =>
      kept.includes(one) ? one : { ...one, isReadable: isCovered || allows(topic, this.qosOf(one)) },
    );
  }

  // -- The way in ----------------------------------------------------------------------------------------------

  private refusal({ refusal, limits, topicLimits }: Policy): Forecast | undefined {
    const { qos, payloadBytes } = this.probe;
    if (refusal !== undefined)
      return refused('tenant-inactive', `${refusal}, so nobody can publish`, 'See "shoalmq tenants show".');
    if (this.isOfBroker) return undefined;
    const bytes = plainPublishLength(5, this.topicBytes.length, qos, payloadBytes);
    if (bytes > limits.packetBytesMax)
      return refused(
        'packet-too-large',
        `the packet would have ${bytes} bytes, and the broker accepts at most ${limits.packetBytesMax}`,
        'Publish smaller messages, or raise limits.packetBytesMax.',
      );
    if (qos > limits.qosMax)
      return refused(
        'qos-not-supported',
        `the broker disconnects a client that publishes above QoS ${limits.qosMax}`,
        'Publish at a lower QoS, or raise limits.qosMax.',
      );
    const violation = topicViolation(this.topicBytes, 0, this.topicBytes.length, topicLimits);
    return violation === null
      ? undefined
      : dropped('topic_limit', violation.reason, 'Use a shorter topic, or raise limits.topic*.');
  }

  private delay(): Forecast | undefined {
    const { shard } = this;
    const delay = delayOf(shard.tenants, this.account.name, this.probe.topic);
    if (delay === undefined) return undefined;
    if (delay.kind === 'invalid') return dropped('delay_invalid', delay.why, 'Correct the topic.');
    return maybe(
      'delayed',
      `the message would be stored, and published to ${quote(delay.topic)} in ${duration(delay.dueMs - shard.turns.clusterMs())}`,
      `The subscriptions and rights of that moment decide. Ask about ${quote(delay.topic)} for the present ones.`,
    );
  }

  /** The client's subscriptions decide, because rules may depend on their filters and their QoS. */
  private denial(): Forecast | undefined {
    const { login } = this.recipient;
    if (login === undefined || this.matches.some(({ isReadable }) => isReadable)) return undefined;
    const reason = denialOf(login.access.authorizer, login.identity, this.probe.topic, this.matches[0]);
    if (reason === undefined) return undefined;
    const cause = `${DROP_TEXTS.read_denied}, because ${reason}`;
    return this.matches.length > 0
      ? dropped('read_denied', cause, 'Allow its user to read the topic.')
      : refused('denied', cause, 'Allow its user to read the topic, and let the client subscribe again.');
  }

  // -- The way out ---------------------------------------------------------------------------------------------

  private get isOfBroker(): boolean {
    return this.shard.tenants.reserves(this.account.name, this.probe.topic);
  }

  /** The broker publishes receipts at QoS 1, and its other topics at QoS 0. */
  private get publishedQos(): number {
    return this.isOfBroker ? Number(isReceipt(this.probe.topic)) : this.probe.qos;
  }

  private qosOf({ qos }: Copy): number {
    return Math.min(qos, this.publishedQos);
  }

  private forecastOf(copy: Copy, rivals: number): Forecast {
    const { session } = this.recipient;
    const qos = this.qosOf(copy);
    if (qos === 0) return session === undefined ? this.awayAtQos0(copy, rivals) : this.atQos0(copy, session);

    const waits = session === undefined || !session.queue.canSendNow(qos);
    const queue = session?.queue;
    const queued = !(queue instanceof MemoryQueue)
      ? this.inStore(copy, rivals)
      : waits
        ? this.inMemory(queue, rivals)
        : undefined;
    if (queued?.verdict === 'no') return queued;
    const passed = this.tooLarge(copy) ?? this.passedOn(qos);
    if (passed.verdict === 'no') return passed;
    if (queued?.verdict === 'maybe' || waits || (queued && this.probe.queue?.limits.waitsWhenFull))
      return queued ?? this.waiting(passed);
    return passed;
  }

  private awayAtQos0(copy: Copy, rivals: number): Forecast {
    const { topic, queue } = this.probe;
    const qos = this.publishedQos;
    const isOn = this.account.policy.features.queueQos0;
    // A message of a higher QoS goes to the store whatever the setting is.
    if (queue?.qos0 === undefined || isUnstored(topic) || (qos === 0 && !isOn))
      return refused(
        'not-connected',
        'the client is not connected, and messages at QoS 0 are not queued',
        isOn
          ? 'Publish and subscribe at QoS 1 or 2. features.queueQos0 applies to a client that has connected since it was set.'
          : 'Publish and subscribe at QoS 1 or 2, or set features.queueQos0.',
      );
    const { account } = this;
    const hasQuota = qos === 0 ? account.hasCapacityForQos0 : (account.noCapacity & NO_CAPACITY.OTHERS) === 0;
    if (!hasQuota && (qos === 0 || account.hasCapacityFor(AMOUNT.QUEUED_BYTES)))
      return dropped(
        'queue_full',
        "the rest of the tenant's quotas.queuedBytesMax is kept for QoS 1 and 2",
        RAISE_QUOTA,
      );
    return this.inStore(copy, rivals) ?? this.waiting(this.passedOn(0));
  }

  private atQos0(copy: Copy, { connection, queue, conflated }: Session): Forecast {
    if (conflated?.wouldKeep(this.probe.topic))
      return (
        this.tooLarge(copy) ??
        maybe(
          'slow-subscriber',
          'the client is behind, so a newer message on the topic may replace this one (features.conflatedTopics)',
          'Let the client read faster, or use QoS 1 if it needs every message.',
        )
      );
    if (queue.qos0Paths?.isMoving && !isUnstored(this.probe.topic))
      return (
        this.tooLarge(copy) ??
        maybe(
          'slow-subscriber',
          'the client is still being sent its queue, so the message would follow it if there is room',
          READ_FASTER,
        )
      );
    if (!connection.isBehind || connection.mayOverflow) return this.tooLarge(copy) ?? this.passedOn(0);
    const [reason, remedy] = connection.throttle?.holdsOutput
      ? (['rate_quota', RAISE_RATES] as const)
      : (['slow_consumer', READ_FASTER] as const);
    return dropped(reason, `${DROP_TEXTS[reason]}, so messages at QoS 0 are dropped`, remedy);
  }

  /** Returns undefined if the queue of a persistent session would simply take the copy. */
  private inStore(copy: Copy, rivals: number): Forecast | undefined {
    const { queue, payloadBytes } = this.probe;
    if (!this.account.hasCapacityFor(AMOUNT.QUEUED_BYTES) && !isReceipt(this.probe.topic))
      return dropped('queue_quota', DROP_TEXTS.queue_quota, RAISE_QUOTA);
    if (queue === undefined || queue.isUnavailable)
      return maybe(
        'store-unavailable',
        'the store of its session takes no messages now, because it has no majority or its disk is full',
        'Run "shoalmq cluster doctor".',
      );
    if (this.qosOf(copy) === 0) {
      const bytes = queueEntryBytes(copy.ids, '', this.topicBytes, payloadBytes);
      const held = { ...queue, growthBytes: queue.qos0!.growthBytes };
      return new QueueForecast(this.account, { ...this.recipient, session: undefined }, held).takeQos0(
        bytes,
        rivals,
      );
    }
    const bytes = queueEntryBytes(copy.ids, copy.shared?.filter ?? '', this.topicBytes, payloadBytes);
    return this.queueForecast()!.take(bytes, rivals);
  }

  /** Returns undefined if the queue of a clean session would simply take the copy. */
  private inMemory(
    { session: { connection, tenant }, waiting }: MemoryQueue,
    rivals: number,
  ): Forecast | undefined {
    const bytes = costOf(this.topicBytes.length + this.probe.payloadBytes);
    const queue = this.queueForecast()!;
    const hasBudget = connection.policy.limits.connectedQueuesBytesMax > 0;
    if (!hasBudget || queue.reachesStrictLimit(rivals, bytes)) return queue.take(bytes, rivals);
    const { budget } = this.shard.sessions.memoryQueues;
    return budget.wouldAdmit(tenant.name, waiting, bytes) ? undefined : queue.refusal();
  }

  /** Returns undefined if neither a store nor this thread knows the client's queue. */
  queueForecast(): QueueForecast | undefined {
    const { account, recipient, probe } = this;
    if (recipient.session?.queue.isStored === false) return new QueueForecast(account, recipient);
    return probe.queue && new QueueForecast(account, recipient, probe.queue);
  }

  private tooLarge(copy: Copy): Forecast | undefined {
    const connection = this.recipient.session?.connection;
    if (connection === undefined) return undefined;
    const { topic, payloadBytes } = this.probe;
    const bytes = sentLength(connection, topic, this.qosOf(copy), copy.ids, payloadBytes);
    if (bytes <= connection.packetBytesMax) return undefined;
    return dropped(
      'too_large',
      `the packet would have ${bytes} bytes, and the client accepts at most ${connection.packetBytesMax}`,
      'Publish smaller messages, or raise the Maximum Packet Size of the client.',
    );
  }

  /** Returns the forecast for a copy that is sent now. A bridge is not the end of its way. */
  private passedOn(qos: number): Forecast {
    const { topic, payloadBytes } = this.probe;
    return (
      this.recipient.session?.connection.socket.bridge?.forecast(topic, qos, payloadBytes) ?? {
        verdict: 'yes',
        reason: 'delivered',
        summary: `Yes: the client would get the message at QoS ${qos}.`,
      }
    );
  }

  private waiting(passed: Forecast): Forecast {
    const { session } = this.recipient;
    if (passed.verdict !== 'yes') return passed;
    const held = this.probe.queue?.messages ?? session?.queue.queuedCount ?? 0;
    const waits = `the message would wait in its queue, which holds ${counted(held, 'message')}`;
    if (session === undefined) return later('not-connected', `the client is not connected, so ${waits}`);
    if (session.connection.throttle?.holdsOutput)
      return later('rate-quota', `${DROP_TEXTS.rate_quota}, so ${waits}`, RAISE_RATES);

    const { inflightCount, oldestSeconds } = session.queue;
    const age = oldestSeconds === 0 ? '' : `, the oldest for ${duration(1000 * oldestSeconds)}`;
    return later(
      'slow-subscriber',
      `the client is slow, with ${counted(inflightCount, 'message')} unacknowledged${age}, so ${waits}`,
      remedyForWaiting(session),
    );
  }
}

/** Names the limit that holds a client's messages back. */
function remedyForWaiting({ queue, inflightLimit, subscriptions }: Session): string {
  const { inflightCount, inflightMax, isBoundByClient } = queue;
  const isMember = subscriptions.where(({ group }) => group !== null).length > 0;
  const spread = isMember ? 'add members to its shared group' : 'spread its load over a shared subscription';
  if (inflightCount < inflightMax) return `Make the client read faster, or ${spread}.`;
  const others = `make the client acknowledge faster, or ${spread}.`;
  if (isBoundByClient)
    return `The client's own Receive Maximum allows only ${inflightMax}. Raise it in the client's CONNECT, ${others}`;
  return inflightLimit === inflightMax
    ? `limits.inflightOutboundMax allows only ${inflightMax}. Raise it, ${others}`
    : `The broker sends more at once as the client gets faster, so ${others}`;
}
