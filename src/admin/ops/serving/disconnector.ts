import { REASON } from '../../../broker/codec/codec.js';
import type { Session } from '../../../broker/mqtt/session/session.js';
import { UNSERVED, UNSERVED_CLIENTS } from '../../../common/base/metrics.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { InboxKeys } from '../../../storage/inbox/format/keys.js';
import { latin1 } from '../../../storage/kv/keys.js';
import type { ThreadContext } from '../../control/worker.js';
import type { KeySpan } from './unreached.js';

/** A node disconnects 500 clients a second, or as many more as it needs to finish within a minute. */
const NODE_CLIENTS_PER_TICK = 50;
const TICKS_MAX = 600;
/** A tick looks at no more than this many sessions for each one that it may disconnect. */
const VISITS_PER_CLIENT = 50;
/**
 * A publisher counts as unserved when a message has waited for this long. A refusal would be no sign, because it comes
 * late, and never for a client of MQTT 3.
 */
const WAITING_MS_MAX = TIMINGS.refuseAfterMs / 4;
const FIRST: ClientKey = { tenant: '', clientId: '' };

const UNREACHED_SESSION = {
  label: UNSERVED.UNREACHED,
  reasonCode: REASON.useAnotherServer,
  reason: 'this node does not reach the store of this session',
};
const UNREACHED_MESSAGE = { ...UNREACHED_SESSION, reason: 'this node does not reach the store of a message' };
const GAP = {
  label: UNSERVED.GAP,
  reasonCode: REASON.serverBusy,
  reason: 'this node was cut off from the others, so messages may be missing',
};

interface Cause {
  readonly label: number;
  readonly reasonCode: number;
  readonly reason: string;
}

type Context = Pick<ThreadContext, 'shard' | 'willPolicy'>;

/** Disconnects the QoS 1 and 2 subscribers and publishers of one mqtt thread that are or were not served, a few in each tick. */
export class Disconnector {
  private readonly context: Context;
  private readonly keys = new InboxKeys();
  private abandoned: ReadonlyMap<number, readonly KeySpan[]> = new Map();
  /** Clean subscribers that connected before this wall-clock time may have missed messages. */
  private gapEndMs = 0;
  private redirectsPublishers = false;
  /**
   * False while the walk repeats only for publishers. `abandoned` can be a second old, and a subscriber that is disconnected in
   * each tick can miss the repeat of a status.
   */
  private checksSubscribers = false;
  /** The session at which the walk continues, or undefined if there is no walk. */
  private cursor: ClientKey | undefined;
  private clientsPerTick = 0;

  constructor(context: Context) {
    this.context = context;
  }

  /** Sets the stored sessions whose clients must be disconnected. Clients that are no longer in this set stay connected. */
  abandon(spansByStore: ReadonlyMap<number, readonly KeySpan[]>): void {
    this.abandoned = spansByStore;
    if (spansByStore.size === 0) return;
    this.checksSubscribers = true;
    this.begin();
  }

  /** While this is on, the walk repeats, and disconnects the publishers whose messages are not stored. */
  redirectPublishers(isOn: boolean): void {
    const wasOn = this.redirectsPublishers;
    this.redirectsPublishers = isOn;
    if (isOn && !wasOn) this.begin();
  }

  reportGap(endedAgoMs: number): void {
    const { shard } = this.context;
    shard.turns.readClock();
    this.checksSubscribers = true;
    this.gapEndMs = shard.turns.clusterMs() - endedAgoMs;
    this.begin();
  }

  private begin(): void {
    const { shard } = this.context;
    const share = NODE_CLIENTS_PER_TICK / shard.links.shards.length;
    this.clientsPerTick = Math.ceil(Math.max(share, shard.server.connections.size / TICKS_MAX));
    if (this.cursor === undefined) shard.turns.atNextTick(this.step);
    this.cursor = FIRST;
  }

  private readonly step = (): void => {
    const { shard } = this.context;
    const sessions = shard.sessions.from(this.cursor!);
    const chosen: [Session, Cause][] = [];
    let visits = this.clientsPerTick * VISITS_PER_CLIENT;
    this.cursor = undefined;
    for (const session of sessions) {
      if (chosen.length === this.clientsPerTick || visits-- === 0) {
        this.cursor = session.identity;
        break;
      }
      const cause = this.causeFor(session);
      if (cause !== undefined) chosen.push([session, cause]);
    }
    for (const [session, cause] of chosen) this.disconnect(session, cause);
    if (this.cursor !== undefined) return shard.turns.atNextTick(this.step);
    this.gapEndMs = 0;
    this.checksSubscribers = false;
    if (this.redirectsPublishers) this.begin();
  };

  private causeFor(session: Session): Cause | undefined {
    // A client inside this process has no other node to go to.
    if (session.connection.isInternal) return undefined;
    if (this.checksSubscribers && this.isUnservedSubscriber(session))
      return session.storedQueue === null ? GAP : UNREACHED_SESSION;
    return this.redirectsPublishers && this.isUnservedPublisher(session) ? UNREACHED_MESSAGE : undefined;
  }

  private isUnservedSubscriber({
    connection,
    subscriptions,
    storedQueue,
    tenant,
    clientId,
  }: Session): boolean {
    if (subscriptions.where(({ qos }) => qos > 0).length === 0) return false;
    if (storedQueue === null) return connection.connectedAtMs < this.gapEndMs;
    const key = latin1(this.keys.client(tenant.name, clientId));
    return (
      this.abandoned.get(storedQueue.store)?.some(({ start, end }) => start <= key && key < end) === true
    );
  }

  private isUnservedPublisher({ oldestPending: message }: Session): boolean {
    if (message === undefined || message.qos === 0) return false;
    return this.context.shard.turns.clusterMs() - message.publishedAtMs >= WAITING_MS_MAX;
  }

  private disconnect({ connection }: Session, { label, reasonCode, reason }: Cause): void {
    const { shard, willPolicy } = this.context;
    shard.counters.values[UNSERVED_CLIENTS + label]! += 1;
    connection.dismiss(reasonCode, reason, willPolicy);
  }
}
