import type { Disconnect } from '../../clients/clients.js';
import type { ClientKey } from '../../clients/scan.js';
import type { TenantLimits } from '../../config/limits.js';
import type { DisconnectReason, Identity } from '../../plugin/plugin.js';
import type { CloseCause } from '../../transport/transport.js';
import { shownUserName } from './client-log.js';
import type { Connection } from './connection.js';
import type { ListenerAccess } from './listener-access.js';

/** A thread remembers at least this many disconnects and refusals, and at most twice as many. */
const DISCONNECTS_MIN = 4_096;
const REFUSALS_MIN = 512;
/** A refused client may have sent any length of user name, so a longer one is not kept. */
const REFUSED_USER_LENGTH_MAX = 256;
/** Stands for the tenant of a client that was refused before it was authenticated. */
const UNKNOWN_TENANT = '';

export interface DisconnectRecord extends Omit<Disconnect, 'node'> {
  /** The client's identity, which tells its permissions. A refused client has none. */
  readonly identity?: Identity;
  /** The hooks of the listener that the client has used last. */
  readonly access?: ListenerAccess;
}

/**
 * The reasons why the latest connections of a shard have ended. Refusals are kept apart, so that strangers who are
 * refused cannot displace the records of real clients.
 */
export class DisconnectLog {
  private readonly disconnects = new Latest(DISCONNECTS_MIN);
  private readonly refusals = new Latest(REFUSALS_MIN);
  private readonly limits: TenantLimits;

  /** `limits` are those of a client without a tenant. */
  constructor(limits: TenantLimits) {
    this.limits = limits;
  }

  /** Records the end of a connection, if it has a session. */
  ended(
    connection: Connection,
    by: DisconnectReason['by'],
    reasonCode: number | undefined,
    reason: string,
  ): void {
    connection.ending = { by, reasonCode, reason };
    const { identity } = connection;
    if (identity === null) return;
    const { remoteAddress: address } = connection.socket;
    const atMs = connection.turns.wallMs();
    this.disconnects.set(identity, {
      atMs,
      by,
      reasonCode,
      reason,
      user: identity.user,
      address,
      identity,
      access: connection.access,
    });
  }

  /** Records that the socket has closed without a DISCONNECT. */
  closed(connection: Connection, cause: CloseCause | undefined): void {
    if (cause?.kind === 'protocol')
      connection.io.clientLog.count(
        connection,
        'connection',
        undefined,
        `the listener cannot use the client's input: ${cause.reason}`,
      );
    const failure = cause?.kind === 'error' ? `the socket failed with ${cause.code}` : cause?.reason;
    this.ended(
      connection,
      'network',
      undefined,
      failure ?? 'the client closed its socket without a DISCONNECT',
    );
  }

  refused(connection: Connection, tenant: string | undefined, reasonCode: number, reason: string): void {
    const { turns, client, socket } = connection;

    const { clientId = '', user = '' } = client;
    if (clientId === '' || clientId.length > this.limits.clientIdBytesMax) return;
    this.refusals.set(
      { tenant: tenant ?? UNKNOWN_TENANT, clientId },
      {
        atMs: turns.wallMs(),
        by: 'refusal',
        reasonCode,
        reason,
        user: user.length > REFUSED_USER_LENGTH_MAX ? '' : shownUserName(user),
        address: socket.remoteAddress,
      },
    );
  }

  lastDisconnect(key: ClientKey): DisconnectRecord | undefined {
    return this.disconnects.get(key);
  }

  /** Returns the latest disconnect or refusal. `seesAllTenants` includes the refusals of unknown tenants. */
  last(key: ClientKey, seesAllTenants: boolean): DisconnectRecord | undefined {
    const stranger = seesAllTenants ? this.refusals.get({ ...key, tenant: UNKNOWN_TENANT }) : undefined;
    let latest: DisconnectRecord | undefined;
    for (const record of [this.disconnects.get(key), this.refusals.get(key), stranger])
      if (record !== undefined && record.atMs >= (latest?.atMs ?? 0)) latest = record;
    return latest;
  }
}

/** A map that forgets its older half whenever its newer half is full. */
class Latest {
  private readonly half: number;
  private newer = new Map<string, DisconnectRecord>();
  private older = new Map<string, DisconnectRecord>();

  constructor(half: number) {
    this.half = half;
  }

  set({ tenant, clientId }: ClientKey, record: DisconnectRecord): void {
    if (this.newer.size === this.half) [this.older, this.newer] = [this.newer, new Map()];
    this.newer.set(`${tenant}\0${clientId}`, record);
  }

  get({ tenant, clientId }: ClientKey): DisconnectRecord | undefined {
    const name = `${tenant}\0${clientId}`;
    return this.newer.get(name) ?? this.older.get(name);
  }
}
