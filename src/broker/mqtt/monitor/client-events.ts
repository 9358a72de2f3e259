import type { EventName } from '../../../common/base/event-names.js';
import { EVENT_LOSS, EVENTS_LOST } from '../../../common/base/metrics.js';
import type { Disconnect } from '../../../common/clients/clients.js';
import type { DropReason } from '../../../common/contract/drops.js';
import {
  type ClientEvent,
  type EventSettings,
  topicOf,
  wantedEvents,
} from '../../../common/contract/events.js';
import { Message } from '../../../common/contract/message.js';
import { isReceipt } from '../../../common/topic/topic.js';
import { REASON, type SubscriptionRequest } from '../../codec/codec.js';
import type { Io } from '../connection/connection-output.js';
import { SILENCE_MS_PER_SECOND } from '../connection/keep-alive.js';
import { Publication } from '../message/publication.js';
import type { BrokerPublisher } from '../publish/broker-publisher.js';
import type { Receipts } from '../publish/receipts.js';
import type { Router } from '../routing/router.js';
import { reasonName } from './packet-text.js';
import type { Client, ConnectedClient } from './trace.js';

/** The reason why a connection ends. */
export type Ending = Pick<Disconnect, 'by' | 'reasonCode' | 'reason'>;

/** The parts of a thread that publish its events. */
export interface EventParts {
  readonly io: Io;
  readonly router: Router;
  readonly broker: BrokerPublisher;
  readonly receipts: Receipts;
}

/** Takes the events for the archive. It ignores those of a tenant whose events are not recorded. */
export interface EventRecorder {
  recordsEvents(tenant: string): boolean;
  recordEvent(event: ClientEvent): void;
  loseEvents(tenant: string, count: number): void;
}

export interface ClientEventOptions {
  readonly node: string;
  readonly settings: EventSettings;
  /** Hands events to the main thread, which has the webhook. */
  readonly post: (events: readonly ClientEvent[]) => void;
}

/** Further `$SYS` events are lost while this many of the broker's messages wait for their receivers to be found. */
const PENDING_MAX = 50_000;
/** The drops of one client for one reason become one event per period. */
const DROP_PERIOD_MS = 1_000;
const DROPS_PER_PERIOD_MAX = 1_000;

/** These reasons have the names that EMQX gives them. Any other is the name of its reason code. */
const REASON_BY_ORIGIN: Partial<Record<Ending['by'], string>> = {
  client: 'normal',
  network: 'tcp_closed',
  takeover: 'takenover',
};
const REASON_BY_CODE = new Map<number, string>([
  [REASON.keepAliveTimeout, 'keepalive_timeout'],
  [REASON.administrativeAction, 'kicked'],
]);

/**
 * Produces the events of a shard's clients. They wait for the end of the turn, because publishing one in the middle of
 * the work that causes it would enter the router twice.
 */
export class ClientEvents {
  recorder: EventRecorder | null = null;
  private readonly thread: EventParts;
  private options: ClientEventOptions;
  private wanted: ReadonlySet<string>;
  private readonly message = new Message();
  private waiting: ClientEvent[] = [];
  private readonly drops = new Map<string, { readonly first: ClientEvent; count: number }>();
  private dropPeriodMs = 0;
  private lastNumber = 0;

  constructor(thread: EventParts, options: ClientEventOptions) {
    this.thread = thread;
    this.options = options;
    this.wanted = wantedEvents(options.settings);
  }

  configure(settings: EventSettings): void {
    this.options = { ...this.options, settings };
    this.wanted = wantedEvents(settings);
  }

  /** True if some event needs the `ShardMonitor`, which is on the path of a message. */
  get watchesClients(): boolean {
    return ['subscribed', 'unsubscribed', 'dropped'].some(name => this.wanted.has(name));
  }

  connected(session: ConnectedClient & { readonly expirySeconds: number }): void {
    if (!this.isTaken('connected', session)) return;
    const { cleanStart, silenceMsMax } = session.connection;
    this.add('connected', session, () => ({
      ...this.connectionFields(session),
      keepalive: silenceMsMax / SILENCE_MS_PER_SECOND,
      clean_start: cleanStart,
      expiry_interval: session.expirySeconds,
    }));
  }

  disconnected(session: ConnectedClient, { by, reasonCode = REASON.unspecifiedError, reason }: Ending): void {
    if (!this.isTaken('disconnected', session)) return;
    this.add('disconnected', session, () => ({
      ...this.connectionFields(session),
      reason:
        REASON_BY_ORIGIN[by] ?? REASON_BY_CODE.get(reasonCode) ?? reasonName(reasonCode).replaceAll(' ', '_'),
      detail: reason,
      disconnected_at: Math.floor(this.thread.io.turns.dateMs()),
    }));
  }

  private connectionFields({
    connection: { socket, access, version, connectedAtMs },
  }: ConnectedClient): object {
    return {
      ipaddress: socket.remoteAddress,
      sockport: access.port,
      proto_name: version === 3 ? 'MQIsdp' : 'MQTT',
      proto_ver: version,
      connected_at: Math.floor(this.thread.io.turns.dateMs(connectedAtMs)),
    };
  }

  subscribed(session: ConnectedClient, request: SubscriptionRequest, qos: number): void {
    const { filter: topic, noLocal, retainAsPublished, retainHandling: rh } = request;
    this.add('subscribed', session, () => ({
      topic,
      subopts: { qos, nl: +noLocal, rap: +retainAsPublished, rh },
    }));
  }

  unsubscribed(session: ConnectedClient, topic: string): void {
    this.add('unsubscribed', session, () => ({ topic }));
  }

  private add(event: EventName, { identity }: ConnectedClient, fieldsOf: () => object): void {
    const base = this.eventOf(event, identity.tenant, identity.clientId);
    this.report({ ...base, username: identity.user, protocol: 'mqtt', ...fieldsOf() });
  }

  private isTaken(event: EventName, { identity }: ConnectedClient): boolean {
    return this.wanted.has(event) || this.recorder?.recordsEvents(identity.tenant) === true;
  }

  /** Gives an event to the archive, `$SYS` and the webhook, as far as they take it. */
  report(event: ClientEvent, isRecorded = false): void {
    if (!isRecorded) this.recorder?.recordEvent(event);
    if (!this.wanted.has(event.event)) return;
    this.waiting.push(event);
    this.thread.io.turns.endTurn();
  }

  /** Accounts for events that a store has left out. */
  lose(tenant: string, count: number, isRecorded = false): void {
    this.thread.io.counters.values[EVENTS_LOST + EVENT_LOSS.STORE_BACKLOG]! += count;
    if (!isRecorded) this.recorder?.loseEvents(tenant, count);
  }

  /** Returns a number for the id of a message. */
  nextNumber(): number {
    return ++this.lastNumber;
  }

  eventOf(event: ClientEvent['event'], tenant: string, clientid: string): ClientEvent {
    return {
      event,
      node: this.options.node,
      tenant,
      clientid,
      ts: Math.floor(this.thread.io.turns.dateMs()),
    };
  }

  dropped({ tenant, clientId }: Client, topic: Buffer, count: number, reason: DropReason): void {
    if (
      reason === 'no_receiver' ||
      tenant === undefined ||
      clientId === undefined ||
      !this.wanted.has('dropped')
    )
      return;
    const { drops } = this;
    const key = `${tenant}\0${clientId}\0${reason}`;
    const known = drops.get(key);
    if (known !== undefined) known.count += count;
    else if (drops.size >= DROPS_PER_PERIOD_MAX)
      this.thread.io.counters.values[EVENTS_LOST + EVENT_LOSS.TOO_MANY_DROPS]! += 1;
    else
      drops.set(key, {
        first: { ...this.eventOf('dropped', tenant, clientId), reason, topic: topic.toString() },
        count,
      });
  }

  tick(): void {
    const nowMs = this.thread.io.turns.monotonicMs();
    if (nowMs - this.dropPeriodMs < DROP_PERIOD_MS) return;
    this.dropPeriodMs = nowMs;
    for (const { first, count } of this.drops.values()) this.waiting.push({ ...first, count });
    this.drops.clear();
  }

  /** Hands the waiting events on. Call it before the turn's output is written. */
  flush(): void {
    const { waiting, options } = this;
    if (waiting.length === 0) return;
    this.waiting = [];
    if (options.settings.webhook.url !== undefined) options.post(waiting);
    if (options.settings.sys) this.publish(waiting);
  }

  /** Publishes events in the tenant of their client. Receipts have QoS 1, so that persistent sessions keep them. */
  publish(events: readonly ClientEvent[]): void {
    for (const event of events)
      if (!this.tryPublish(event)) this.thread.io.counters.values[EVENTS_LOST + EVENT_LOSS.SYS_BACKLOG]! += 1;
  }

  private tryPublish(event: ClientEvent): boolean {
    const { message } = this;
    const { broker, receipts, router, io } = this.thread;
    const topic = topicOf(event);
    const isDurable = isReceipt(topic);
    if (!isDurable && broker.pendingCount >= PENDING_MAX) return false;
    message.topic = Buffer.from(topic);
    message.qos = isDurable ? 1 : 0;
    message.payload = Buffer.from(JSON.stringify(event));
    message.publishedAtMs = io.turns.clusterMs();
    if (isDurable) return receipts.publish(event.tenant, Publication.of(message));
    broker.publish(router.tenant(event.tenant), Publication.of(message));
    return true;
  }
}
