import { REASON } from '../../codec/codec.js';
import { type Ban, type BanCandidate, BanList } from '../../records/bans.js';
import type { RecordChange } from '../../records/records.js';
import type { Connection } from '../connection/connection.js';

const BANNED_THING = { clientId: 'client id', user: 'user', address: 'address' } as const;

/** Enforces bans on one mqtt thread: at CONNECT, and on open connections after a ban was added. */
export class BanCheck {
  /** The number of ticks for which the sweep over the connections still has to check bans. */
  private sweepsLeft = 0;
  private readonly bans = new BanList();
  private readonly ticksPerRound: number;

  constructor(ticksPerRound: number) {
    this.ticksPerRound = ticksPerRound;
  }

  apply(changes: readonly RecordChange[]): void {
    for (const change of changes) if (this.bans.apply(change)) this.sweepsLeft = this.ticksPerRound;
  }

  /** Returns whether this tick's sweep has to call {@link closeIfBanned}. The sweep calls it once per tick. */
  takeSweep(): boolean {
    return this.sweepsLeft > 0 && this.sweepsLeft-- > 0;
  }

  isBanned(client: BanCandidate, nowMs: number): boolean {
    return !this.bans.isEmpty && this.bans.find(client, nowMs) !== undefined;
  }

  /** Refuses or disconnects a client if it is banned, and returns whether it was. A banned client's will is dropped. */
  closeIfBanned(connection: Connection): boolean {
    if (this.bans.isEmpty) return false;
    const client = connection.session?.identity ?? connection.connect?.banCandidate;
    if (client === undefined) return false;
    const { shard, socket, session, connect } = connection;
    // A tenant's own key can add the tenant's bans, so only the bans for all tenants apply to the operator's bridges.
    const tenant = socket.bridge === undefined ? client.tenant : undefined;
    const ban = this.bans.find({ ...client, tenant, address: socket.remoteAddress }, shard.wallMs());
    if (ban === undefined) return false;
    const reason = banReason(ban);
    if (session === null) connect?.refuse(REASON.banned, reason);
    else {
      // DISCONNECT has no reason code for a ban (3.14.2.1).
      const reasonCode = REASON.administrativeAction;
      shard.clientLog.rejected(connection, { reasonCode }, `a client is disconnected: ${reason}`);
      connection.disconnect(reasonCode, reason, 'drop-will');
    }
    return true;
  }
}

/** The operator's reason is left out, because the client reads this text. */
function banReason({ kind }: Ban): string {
  return `the ${BANNED_THING[kind]} is banned`;
}
