import { DROP_TEXTS, type DropReason } from '../../../common/contract/drops.js';
import { type ThreadTrace, type TraceBatch, WILL_DETAIL } from '../../../common/contract/trace.js';
import type { GuardedIntercept } from '../../../common/plugin/guard.js';
import type { Observer } from '../../../common/plugin/plugin.js';
import { parseFilter } from '../../../common/topic/topic.js';
import { type ConnectPacket, type ControlPacket, PINGREQ, PINGRESP, REASON } from '../../codec/codec.js';
import type { PublishView } from '../../codec/publish-view.js';
import type { Connection } from '../connection/connection.js';
import { explainRefusals } from '../connection/reason-string.js';
import type { Receiver } from '../connection/sender.js';
import { BatchParts } from '../message/batch.js';
import type { DeliveryWatcher } from '../message/delivery-watcher.js';
import type { DropMonitor, DropParty } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import { Source } from '../message/source.js';
import type { Subscription } from '../message/subscription.js';
import type { Topic } from '../message/topic.js';
import { denialOf } from '../policy/read-rights.js';
import { type ClientEventOptions, ClientEvents, type EventParts } from './client-events.js';
import { ackText, PACKET_NAMES, reasonText, sentText } from './packet-text.js';
import type { Client, ConnectedClient, EventFields, TracedSocket } from './trace.js';
import { messageFields, Tracer } from './tracer.js';

const ORIGIN_TEXTS = {
  api: 'published through the API',
  will: WILL_DETAIL,
  delayed: 'a delayed message that is due',
};
/** The hooks that see the clients and the messages of a thread. Each is null while it is off. */
export interface ThreadHooks {
  observer: Observer | null;
  intercept: GuardedIntercept | null;
  monitor: ShardMonitor | null;
  events: ClientEvents | null;
  deliveries: DeliveryWatcher<unknown> | null;
  /** Says whether the rules for all tenants deny a topic to a whole tenant. */
  deniesTenant?: (tenant: string, action: 'publish' | 'subscribe', topic: string) => boolean;
}

interface MonitoredThread extends EventParts {
  readonly hooks: ThreadHooks;
}

const STRANGER: Client = { tenant: undefined, clientId: undefined };

/**
 * Receives the packets, denials and drops of a shard, and passes them to its traces and its events. The shard and its
 * parts refer to it as `monitor` only while a trace runs, or while events or an observer want subscriptions or drops.
 * Otherwise that field is null.
 */
export class ShardMonitor implements DropMonitor {
  readonly events: ClientEvents | null;
  readonly tracer: Tracer;
  private readonly thread: MonitoredThread;
  private readonly parts = new BatchParts();
  hasTraces = false;

  constructor(thread: MonitoredThread, report: (batch: TraceBatch) => void, events?: ClientEventOptions) {
    this.thread = thread;
    this.tracer = new Tracer(thread.io.turns, report);
    this.events = thread.hooks.events = events ? new ClientEvents(thread, events) : null;
    this.setTraces([]);
  }

  setTraces(traces: readonly ThreadTrace[]): void {
    this.tracer.set(traces);
    this.hasTraces = traces.length > 0;
    this.attach();
  }

  /** Sets or clears the field `monitor` of the shard and its parts. Call it when the observer has changed. */
  attach(): void {
    const { thread } = this;
    const isWanted =
      this.hasTraces || this.events?.watchesClients || thread.hooks.observer?.dropped !== undefined;
    thread.hooks.monitor = thread.io.drops.monitor = isWanted ? this : null;
    thread.io.sender.monitor = this.hasTraces ? this : null;
  }

  tick(): void {
    this.tracer.tick();
    this.events?.tick();
  }

  // -- Connections -------------------------------------------------------------------------------------------

  packetReceived(connection: Connection, packet: ControlPacket): void {
    this.tracer.packetReceived(connection, connection.client, packet);
  }

  packetSent(connection: Connection, type: number, bytes: Buffer): void {
    this.trace(connection, () => ({
      kind: 'out',
      packet: PACKET_NAMES[type],
      detail: sentText(type, bytes, connection.version),
    }));
  }

  ack(connection: Connection, kind: 'in' | 'out', type: number, packetId: number, reasonCode: number): void {
    this.trace(connection, () => ({
      kind,
      packet: PACKET_NAMES[type],
      detail: ackText(packetId, reasonCode),
    }));
  }

  ping(connection: Connection): void {
    this.trace(connection, () => ({ kind: 'in', packet: PACKET_NAMES[PINGREQ], detail: '' }));
    this.trace(connection, () => ({ kind: 'out', packet: PACKET_NAMES[PINGRESP], detail: '' }));
  }

  /** Reports a socket that a listener rejected before any MQTT packet was read. */
  notAdmitted(remoteAddress: string, detail: string): void {
    this.tracer.event(STRANGER, { remoteAddress }, undefined, () => ({ kind: 'denied', detail }));
  }

  authenticated(connection: Connection, packet: ConnectPacket): void {
    this.tracer.authenticated(connection.client, connection.socket, packet);
  }

  refused(connection: Connection, reasonCode: number, reason: string): void {
    connection.ending = { by: 'server', reasonCode: undefined, reason: 'the client was refused' };
    this.trace(connection, () => ({
      kind: 'denied',
      packet: 'CONNECT',
      detail: `${reason}: ${reasonText(reasonCode)}`,
    }));
  }

  closed(connection: Connection): void {
    const { reason, reasonCode } = connection.ending;
    this.trace(connection, () => ({
      kind: 'closed',
      detail: reasonCode ? `${reason}: ${reasonText(reasonCode)}` : reason,
    }));
  }

  private trace(connection: Connection, fieldsOf: () => EventFields): void {
    this.tracer.event(connection.client, connection.socket, undefined, fieldsOf);
  }

  // -- Subscriptions -----------------------------------------------------------------------------------------

  filterRefused(
    { identity, connection }: ConnectedClient,
    topic: string,
    reasonCode: number,
    reason?: string,
  ): void {
    const parsed = parseFilter(topic, connection.io.topicLimits);
    const isDenied = this.hasTraces && reasonCode === REASON.notAuthorized && parsed.kind !== 'invalid';
    const rule = isDenied ? denialOf(connection.access.authorizer, identity, parsed.filter) : undefined;
    const detail = reason ?? because(explainRefusals([reasonCode])!, rule);
    this.tracer.filterEvent(identity, connection.socket, {
      kind: 'denied',
      packet: 'SUBSCRIBE',
      topic,
      detail,
    });
  }

  /** Reports that a subscription matches a topic which its client may not read. */
  readDenied({ identity, connection }: ConnectedClient, denied: Subscription, topic: Buffer): void {
    this.tracer.event(identity, connection.socket, topic, () => ({
      kind: 'denied',
      topic: topic.toString(),
      reason: 'read_denied',
      detail: because(
        DROP_TEXTS.read_denied,
        denialOf(connection.access.authorizer, identity, topic.toString(), denied),
      ),
    }));
  }

  // -- Messages ----------------------------------------------------------------------------------------------

  /** Returns whether the packet was traced. It must not begin a batch then, because the next packet may be traced too. */
  publishReceived(session: ConnectedClient, view: PublishView, topic: Topic): boolean {
    return this.tracer.publish(session, view, topic, 'received');
  }

  /** Like `publishReceived`, when the packet has passed all checks. */
  publishAccepted(session: ConnectedClient, view: PublishView, topic: Topic): boolean {
    return this.tracer.publish(session, view, topic, 'accepted');
  }

  /** Reports a message that comes without a PUBLISH. `clientId` is undefined if it is unknown or there is no client. */
  published(
    tenant: string,
    clientId: string | undefined,
    message: Publication,
    origin: keyof typeof ORIGIN_TEXTS,
  ): void {
    this.tracer.published({ tenant, clientId }, message, ORIGIN_TEXTS[origin]);
  }

  /** Reports a will or a delayed message that is dropped because its client has lost the right to publish it. */
  willDenied(client: Client, topic: Buffer, what: string): void {
    this.tracer.event(client, { remoteAddress: '' }, topic, () => ({
      kind: 'denied',
      topic: topic.toString(),
      reason: 'not_authorized',
      detail: `the client may not publish its ${what}`,
    }));
    this.reportDrop(client, topic, 1, 'not_authorized');
  }

  publishSent(
    receiver: Receiver,
    message: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
  ): void {
    this.tracer.publishSent(receiver as Connection, message, qos, packetId, dup, retain);
  }

  /** Reports a PUBLISH that is denied or dropped before it is routed. `topic` is null if it exceeds the limits. */
  publishRefused(
    { identity, connection }: ConnectedClient,
    view: PublishView,
    topic: Topic | null,
    reason: DropReason,
    causeOf?: () => string | undefined,
  ): void {
    const name = topic?.topicBytes ?? view.buffer.subarray(view.topicStart, view.topicEnd);
    const kind = reason === 'not_authorized' ? 'denied' : 'dropped';
    this.tracer.event(identity, connection.socket, name, () => ({
      ...messageFields(kind, name, view, because(DROP_TEXTS[reason], causeOf?.())),
      reason,
    }));
    this.reportDrop(identity, name, 1, reason);
  }

  onDropped(reason: DropReason, message: Publication, party: DropParty): void {
    if (party instanceof Source && isConnectedClient(party))
      this.dropped(party.identity, party.connection.socket, message, reason);
    else if (typeof party === 'string' || party instanceof Source) {
      const clientId = typeof party === 'string' ? party : party.clientId || undefined;
      this.dropped({ tenant: message.topic!.tenant.name, clientId }, undefined, message, reason);
    } else this.dropped((party as Connection).client, (party as Connection).socket, message, reason);
  }

  private dropped(
    client: Client,
    socket: TracedSocket | undefined,
    message: Publication,
    reason: DropReason,
  ): void {
    this.tracer.dropped(client, socket, message, reason);
    if (!message.isMixed) return this.reportDrop(client, message.topicBytes, message.count, reason);
    for (let part = this.parts.first(message); part !== null; part = this.parts.next())
      this.reportDrop(client, part.topicBytes, 1, reason);
  }

  reportDrop(client: Client, topic: Buffer, count: number, reason: DropReason): void {
    const { tenant, clientId } = client;
    this.events?.dropped(client, topic, count, reason);
    if (tenant !== undefined)
      this.thread.hooks.observer?.dropped?.({ tenant, clientId, topic: topic.toString(), reason, count });
  }
}

function because(text: string, cause: string | undefined): string {
  return cause === undefined ? text : `${text}, because ${cause}`;
}

function isConnectedClient(source: Source): source is Source & ConnectedClient {
  return 'connection' in source;
}
