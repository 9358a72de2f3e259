import { LRUCache } from 'lru-cache';
import type { Disconnect } from '../../../common/clients/clients.js';
import { deviceKey } from '../../../common/clients/device-record.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import type { Identity } from '../../../common/plugin/plugin.js';
import type { TenantLimits } from '../../config/limits.js';
import { shownUserName } from './client-log.js';
import type { Connection } from './connection.js';
import type { EndedConnections } from './ended-connections.js';
import type { ListenerAccess } from './listener-access.js';

/** A thread remembers this many logins and refusals. Unlike `max`, `maxSize` allocates nothing ahead. */
const LOGINS_MAX = 8_192;
const REFUSALS_MAX = 1_024;
/** A refused client may have sent any length of user name, so a longer one is not kept. */
const REFUSED_USER_LENGTH_MAX = 256;
/** Stands for the tenant of a client that was refused before it was authenticated. */
const UNKNOWN_TENANT = '';

type Refusal = Omit<Disconnect, 'node'>;

/** The objects by which the rights of an absent client are judged. They cannot leave their thread. */
interface LastLogin {
  readonly atMs: number;
  readonly identity: Identity;
  readonly access: ListenerAccess;
}

/**
 * Passes the ends of a shard's connections to the node's records of devices. The shard itself keeps only the latest logins,
 * and the refused CONNECTs, whose senders have not proved that they are devices.
 */
export class DisconnectLog {
  /** Null if the node keeps no records. */
  ended: EndedConnections | null = null;
  private readonly logins = new LRUCache<string, LastLogin>({
    maxSize: LOGINS_MAX,
    sizeCalculation: () => 1,
  });
  private readonly refusals = new LRUCache<string, Refusal>({
    maxSize: REFUSALS_MAX,
    sizeCalculation: () => 1,
  });
  private readonly limits: TenantLimits;

  /** `limits` are those of a client without a tenant. */
  constructor(limits: TenantLimits) {
    this.limits = limits;
  }

  /** Records the end of a connection that had a session, once its last traffic is metered. */
  closed(connection: Connection, identity: Identity, hasAssignedId: boolean, isHealthCheck: boolean): void {
    const key = deviceKey(identity);
    this.logins.set(key, { atMs: connection.turns.clusterMs(), identity, access: connection.access });
    if (connection.policy.features.deviceHistory)
      this.ended?.add(key, connection, identity.user, hasAssignedId, isHealthCheck);
  }

  refused(connection: Connection, tenant: string | undefined, reasonCode: number, reason: string): void {
    const { turns, client, socket } = connection;
    const { clientId = '', user = '' } = client;
    if (clientId === '' || clientId.length > this.limits.clientIdBytesMax) return;
    this.refusals.set(deviceKey({ tenant: tenant ?? UNKNOWN_TENANT, clientId }), {
      atMs: turns.clusterMs(),
      by: 'refusal',
      reasonCode,
      reason,
      user: user.length > REFUSED_USER_LENGTH_MAX ? '' : shownUserName(user),
      address: socket.remoteAddress,
    });
  }

  lastLogin(client: ClientKey): LastLogin | undefined {
    return this.logins.peek(deviceKey(client));
  }

  /** Returns the latest refusal. `seesAllTenants` includes those of unknown tenants. */
  last(client: ClientKey, seesAllTenants: boolean): Refusal | undefined {
    const own = this.refusals.peek(deviceKey(client));
    const stranger = seesAllTenants && this.refusals.peek(deviceKey({ ...client, tenant: UNKNOWN_TENANT }));
    return stranger && stranger.atMs >= (own?.atMs ?? 0) ? stranger : own;
  }

  /** Forgets the clients whose keys begin with `prefix`. */
  forget(prefix: string): void {
    for (const cache of [this.logins, this.refusals])
      for (const key of [...cache.keys()]) if (key.startsWith(prefix)) cache.delete(key);
  }
}
