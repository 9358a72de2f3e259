import { type AddressRange, parseRange, rangeContains } from '../../../common/base/address.js';
import type {
  ClientFilter,
  ConnectionView,
  InflightMessage,
  MessageView,
  SubscriptionView,
} from '../../../common/clients/clients.js';
import {
  boundsOfClients,
  boundsOfSubscriptions,
  CANDIDATES_MAX,
  wantedSubscription,
} from '../../../common/clients/filters.js';
import { MessageViews } from '../../../common/clients/message-view.js';
import type {
  ClientScan,
  Described,
  DescribeRequest,
  Found,
  Inspection,
  LiveSession,
  RequestOf,
  SubscriptionScan,
} from '../../../common/clients/requests.js';
import {
  type ClientKey,
  compareText,
  lookUpSlice,
  readSlice,
  type Slice,
} from '../../../common/clients/scan.js';
import { shortened } from '../../../common/clients/words.js';
import { Message } from '../../../common/contract/message.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import { matches, parseFilter } from '../../../common/topic/topic.js';
import { REASON } from '../../codec/codec.js';
import { SILENCE_MS_PER_SECOND } from '../connection/keep-alive.js';
import type { ListenerAccess } from '../connection/listener-access.js';
import { undeliveredOutput, undeliveredSinceMs } from '../connection/undelivered-output.js';
import { AWAITING } from '../delivery/inflight-out.js';
import { MemoryQueue } from '../delivery/memory-queue.js';
import { denialOf } from '../policy/read-rights.js';
import type { Session } from '../session/session.js';
import type { Shard } from '../shard.js';
import { Forecaster } from './forecast.js';
import { filterResult } from './session-changes.js';
import { describeSources } from './setting-sources.js';

const INFLIGHT_LISTED_MAX = 100;
const NO_PACKET_LIMIT = 0xffff_ffff;

interface Connected extends ClientKey {
  readonly session: Session;
}

/** Handles an operator's requests about the connections of one shard. It changes nothing. */
export class ConnectionReader {
  private readonly shard: Shard;

  constructor(shard: Shard) {
    this.shard = shard;
  }

  private readonly source = (key: ClientKey): Iterable<Connected> => connectedFrom(this.shard, key);

  /** Returns whether a filter's `node` admits this node. */
  private isMeant(node: string | undefined): boolean {
    return node === undefined || node === this.shard.links.node;
  }

  findClients(scan: ClientScan): Slice<Found> {
    const { filter, measure: wanted } = scan;
    if (filter.connected === false || scan.ownedBy !== undefined || !this.isMeant(filter.node))
      return { items: [] };
    const range = parseRange(filter.address ?? '');
    return readSlice(
      this.source,
      boundsOfClients(filter),
      scan,
      this.shard.turns,
      ({ tenant, clientId, session }) => {
        if (!meets(session, filter, range)) return [];
        if (wanted === undefined) return [{ tenant, clientId }];
        const measure = wanted.of === 'delayMs' ? delayMsOf(session) : session.queue.queuedCount;
        return measure < wanted.min ? [] : [{ tenant, clientId, measure }];
      },
    );
  }

  findSubscriptions(scan: SubscriptionScan): Slice<SubscriptionView> {
    const { filter: wanted } = scan;
    if (!this.isMeant(wanted.node)) return { items: [] };
    const bounds = boundsOfSubscriptions(wanted, (tenant, topic) => this.subscribersOf(tenant, topic));
    return readSlice(
      this.source,
      bounds,
      scan,
      this.shard.turns,
      ({ tenant, clientId, session }, fromFilter, count) => {
        const persistent = session.queue.isStored;
        const client = { tenant, clientId, connected: true, persistent, node: this.shard.links.node };
        const filters = session.subscriptions
          .filters()
          .filter(filter => compareText(filter, fromFilter) >= 0);
        const found: SubscriptionView[] = [];
        for (const filter of filters.sort(compareText)) {
          const own = session.subscriptions.get(filter)!;
          const { options, ids } = own;
          const subscription = wantedSubscription(wanted, client, {
            filter,
            options,
            subscriptionId: ids?.[0] ?? 0,
          });
          if (subscription === undefined) continue;
          const isDenied = wanted.topic !== undefined && session.readAcl?.allows(own, wanted.topic) === false;
          if (found.push(isDenied ? { ...subscription, denied: true } : subscription) === count) break;
        }
        return found;
      },
    );
  }

  private subscribersOf(name: string, topic: string): string[] | undefined {
    // The router would create a tenant that it does not know, so the tenant is taken from its first session.
    const [first] = this.shard.sessions.from({ tenant: name, clientId: '' });
    if (first?.tenant.name !== name) return [];
    const { tenant } = first;
    if (tenant.groups.size > CANDIDATES_MAX) return undefined;
    const found = this.shard.router.subscribers.matching(name, topic);
    for (const group of tenant.groups.values()) {
      if (!matches(group.filter, topic)) continue;
      if (found.length + group.size > CANDIDATES_MAX) return undefined;
      found.push(...group.members);
    }
    return found.length > CANDIDATES_MAX ? undefined : found.map(({ subscriber }) => subscriber.clientId);
  }

  describe({ clients, seesAllTenants }: DescribeRequest): Slice<Described> {
    const { sessions, links } = this.shard;
    const { disconnects } = this.shard.server;
    // The main thread adds the last disconnects, so it must have them before this response.
    disconnects.ended?.flush();
    return lookUpSlice(clients, this.shard.turns, key => {
      const session = sessions.get(key);
      const last = disconnects.last(key, seesAllTenants);
      if (session === undefined && last === undefined) return undefined;
      const { tenant, clientId } = key;
      const live = session && liveSessionOf(session);
      return { tenant, clientId, live, lastDisconnect: last && { ...last, node: links.node } };
    });
  }

  /** Reads the queue of a transient session. A position is the number of messages before it. */
  queue(request: RequestOf<'queue'>): Slice<MessageView> | null {
    const session = this.shard.sessions.get(request);
    if (!(session?.queue instanceof MemoryQueue)) return null;
    const views = new MessageViews(request, this.shard.turns.clusterMs());
    const message = new Message();
    let at = Number(request.from) >>> 0;
    for (const { publication, qos, retain } of session.queue.waiting?.messagesAfter(at) ?? []) {
      if (views.isFull) return { items: views.items, next: String(at) };
      at++;
      views.add(Object.assign(publication.toMessage(message), { qos, retain: retain === 1 }));
    }
    return { items: views.items };
  }

  inspect({ probe, ...key }: RequestOf<'inspect'>): Inspection {
    const { shard } = this;
    const session = shard.sessions.get(key);
    const last = shard.server.disconnects.lastLogin(key);
    const identity = session?.identity ?? last?.identity;
    const login = identity && { identity, access: session?.connection.access ?? last!.access };
    const refused = session?.connection.refusedFilter ?? undefined;
    const policy = shard.server.policyOf(key);
    const forecaster =
      probe && new Forecaster(shard, key.tenant, probe, { clientId: key.clientId, session, login, policy });
    const tapped = forecaster?.tapped(key.clientId);
    return {
      seenAtMs: session === undefined && tapped === undefined ? (last?.atMs ?? 0) : Number.MAX_SAFE_INTEGER,
      inflight: session === undefined ? [] : inflightOf(session),
      refused: refused && this.explainRefused(login!.access, identity!, refused.filter, refused.reasonCode),
      obstacle: forecaster?.obstacle(),
      copies: forecaster?.copies(),
      queueBound: forecaster?.queueForecast()?.describe(),
      tapped,
      sources: login && session?.connection.policy.ofTenant == null ? describeSources(policy) : undefined,
    };
  }

  private explainRefused(
    access: ListenerAccess,
    identity: Identity,
    filter: string,
    reasonCode: number,
  ): Inspection['refused'] {
    const result = filterResult('subscribe', filter, reasonCode);
    const parsed = parseFilter(filter, this.shard.io.topicLimits);
    if (reasonCode !== REASON.notAuthorized || parsed.kind === 'invalid') return result;
    return { ...result, reason: denialOf(access.authorizer, identity, parsed.filter) ?? result.reason };
  }
}

function* connectedFrom({ sessions }: Shard, key: ClientKey): Iterable<Connected> {
  for (const session of sessions.from(key))
    yield { tenant: session.tenant.name, clientId: session.clientId, session };
}

function meets(
  { connection, identity, clientId, queue }: Session,
  filter: ClientFilter,
  range: AddressRange | undefined,
): boolean {
  const {
    contains = '',
    userContains = '',
    connectedFromMs = 0,
    connectedToMs = Number.POSITIVE_INFINITY,
  } = filter;
  const { remoteAddress } = connection.socket;
  const is = <T>(wanted: T | undefined, actual: T) => wanted === undefined || wanted === actual;
  return (
    clientId.includes(contains) &&
    identity.user.includes(userContains) &&
    filter.users?.some(name => name === identity.user || name === `${identity.tenant}/${identity.user}`) !==
      false &&
    is(filter.persistent, queue.isStored) &&
    (range === undefined ? is(filter.address, remoteAddress) : rangeContains(range, remoteAddress)) &&
    is<number>(filter.protocolVersion, connection.version) &&
    is(filter.cleanStart, connection.cleanStart) &&
    connection.connectedAtMs >= connectedFromMs &&
    connection.connectedAtMs <= connectedToMs
  );
}

function delayMsOf({ turns, connection, queue, conflated }: Session): number {
  const nowMs = turns.clusterMs();
  const sinceMs = Math.min(
    queue.nextPublishedAtMs ?? nowMs,
    nowMs - 1000 * queue.oldestSeconds,
    conflated?.waitingSinceMs ?? nowMs,
    connection.backlog?.openedAtMs ?? nowMs,
    undeliveredSinceMs(connection) ?? nowMs,
  );
  return Math.max(0, Math.round(nowMs - sinceMs));
}

function liveSessionOf(session: Session): LiveSession {
  return {
    persistent: session.queue.isStored,
    expirySeconds: session.expirySeconds,
    subscriptionCount: session.subscriptions.size,
    queuedMessages: session.queue.queuedCount,
    queuedBytes: session.queue.queuedBytes,
    queueDropped: session.connection.queueDropped,
    connection: connectionViewOf(session),
  };
}

function connectionViewOf(session: Session): ConnectionView {
  const { router, turns, connection } = session;
  const { socket, sentQos0, sentQos1, sentQos2, receivedQos0, receivedQos1, receivedQos2 } = connection;
  return {
    node: router.links.node,
    user: shortened(session.identity.user),
    address: socket.remoteAddress,
    port: socket.remotePort,
    transport: socket.transport,
    listener: connection.access.name,
    protocolVersion: connection.version,
    cleanStart: connection.cleanStart,
    keepAliveSeconds: connection.silenceMsMax / SILENCE_MS_PER_SECOND,
    connectedAtMs: connection.connectedAtMs,
    lastReceivedAtMs: Math.round(turns.clusterMs() - (turns.monotonicMs() - connection.lastReceivedMs)),
    packetBytesMax: connection.packetBytesMax === NO_PACKET_LIMIT ? undefined : connection.packetBytesMax,
    willTopic: session.will?.topic,
    inflight: session.queue.inflightCount,
    inflightMax: session.queue.inflightMax,
    awaitingRelease: session.inflightIn?.unreleasedCount ?? 0,
    unsentBytes: connection.unsentBytes + undeliveredOutput(connection).bytes,
    delayMs: delayMsOf(session),
    received: {
      bytes: connection.receivedBytes,
      packets: connection.receivedPackets,
      messages: [receivedQos0, receivedQos1, receivedQos2],
      dropped: connection.receivedDropped,
    },
    sent: {
      bytes: connection.sentBytes,
      packets: connection.sentControl + sentQos0 + sentQos1 + sentQos2,
      messages: [sentQos0, sentQos1, sentQos2],
      dropped: connection.sentDropped + connection.queueDropped,
    },
  };
}

function inflightOf({ queue }: Session): InflightMessage[] {
  return queue.someIds(INFLIGHT_LISTED_MAX).map(packetId => {
    const state = queue.stateOf(packetId);
    return {
      packetId,
      awaiting: state === AWAITING.PUBACK ? 'PUBACK' : state === AWAITING.PUBREC ? 'PUBREC' : 'PUBCOMP',
    };
  });
}
