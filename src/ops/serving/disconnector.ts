import { UNSERVED, UNSERVED_CLIENTS } from '../../base/metrics.js';
import type { ClientKey } from '../../clients/scan.js';
import { REASON } from '../../codec/codec.js';
import type { ThreadContext } from '../../control/worker.js';
import { InboxKeys } from '../../inbox/format/keys.js';
import { latin1 } from '../../kv/keys.js';
import type { Session } from '../../mqtt/session/session.js';
import type { KeySpan } from './unreached.js';

/** A node disconnects 500 clients a second, or as many more as it needs to finish within a minute. */
const NODE_CLIENTS_PER_TICK = 50;
const TICKS_MAX = 600;
/** A tick looks at no more than this many sessions for each one that it may disconnect. */
const VISITS_PER_CLIENT = 50;
const FIRST: ClientKey = { tenant: '', clientId: '' };

type Context = Pick<ThreadContext, 'shard' | 'willPolicy'>;

/** Disconnects the QoS 1 and 2 subscribers of one mqtt thread that are or were not served, a few in each tick. */
export class Disconnector {
  private readonly context: Context;
  private readonly keys = new InboxKeys();
  private abandoned: ReadonlyMap<number, readonly KeySpan[]> = new Map();
  /** Clean subscribers that connected before this wall-clock time may have missed messages. */
  private gapEndMs = 0;
  /** The session at which the walk continues, or undefined if there is no walk. */
  private cursor: ClientKey | undefined;
  private clientsPerTick = 0;

  constructor(context: Context) {
    this.context = context;
  }

  /** Sets the stored sessions whose clients must be disconnected. Clients that are no longer in this set stay connected. */
  abandon(spansByStore: ReadonlyMap<number, readonly KeySpan[]>): void {
    this.abandoned = spansByStore;
    if (spansByStore.size > 0) this.begin();
  }

  reportGap(endedAgoMs: number): void {
    const { shard } = this.context;
    shard.turns.readWallClock();
    this.gapEndMs = shard.turns.wallMs() - endedAgoMs;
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
    const chosen: Session[] = [];
    let visits = this.clientsPerTick * VISITS_PER_CLIENT;
    this.cursor = undefined;
    for (const session of sessions) {
      if (chosen.length === this.clientsPerTick || visits-- === 0) {
        this.cursor = session.identity;
        break;
      }
      if (this.isUnserved(session)) chosen.push(session);
    }
    for (const session of chosen) this.disconnect(session);
    if (this.cursor === undefined) this.gapEndMs = 0;
    else shard.turns.atNextTick(this.step);
  };

  private isUnserved({ connection, subscriptions, storedQueue, tenant, clientId }: Session): boolean {
    // A client inside this process has no other node to go to.
    if (connection.isInternal) return false;
    if (subscriptions.where(({ qos }) => qos > 0).length === 0) return false;
    if (storedQueue === null) return connection.connectedAtMs < this.gapEndMs;
    const key = latin1(this.keys.client(tenant.name, clientId));
    return (
      this.abandoned.get(storedQueue.store)?.some(({ start, end }) => start <= key && key < end) === true
    );
  }

  private disconnect({ connection, storedQueue }: Session): void {
    const { shard, willPolicy } = this.context;
    const [label, reasonCode, reason] =
      storedQueue === null
        ? [
            UNSERVED.GAP,
            REASON.serverBusy,
            'this node was cut off from the others, so messages may be missing',
          ]
        : [UNSERVED.UNREACHED, REASON.useAnotherServer, 'this node does not reach the store of this session'];
    shard.counters.values[UNSERVED_CLIENTS + label]! += 1;
    connection.dismiss(reasonCode, reason, willPolicy);
  }
}
