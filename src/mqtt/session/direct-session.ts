import type { Identity } from '../../plugin/plugin.js';
import type { Connection } from '../connection/connection.js';
import type { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import type { Shard } from '../shard.js';
import { Session } from './session.js';

/** A part of the broker that consumes a session's messages. It acknowledges them with PUBACK, as a client does. */
export interface DirectReceiver {
  /** While this is true, stored messages wait. The next PUBACK looks again. */
  readonly isFull: boolean;
  /** The publication may be kept. `packetId` and `seq` are 0 for a message that is not stored. */
  receive(
    publication: Publication,
    packetId: number,
    seq: number,
    isRedelivery: boolean,
    ids: readonly number[] | null,
  ): void;
}

/** The credit stays small even if the in-flight limit is large, because the receiver is bounded by bytes. */
const PREFETCH_MAX = 256;

/**
 * A persistent session whose messages go to a receiver in this thread as objects. A packet would have to be encoded and
 * decoded, and has no place for the origin, the time of arrival or the sequence number.
 */
export class DirectSession extends Session {
  private readonly receiver: DirectReceiver;

  constructor(shard: Shard, connection: Connection, tenant: Tenant, identity: Identity, receiveMax: number) {
    super(shard, connection, tenant, identity, receiveMax);
    this.receiver = connection.socket.bridge!.receiver!;
    this.inflightOutMax = receiveMax;
  }

  override get prefetchMax(): number {
    return PREFETCH_MAX;
  }

  override canWrite(): boolean {
    return !this.receiver.isFull && super.canWrite();
  }

  override write(
    publication: Publication,
    qos: number,
    packetId: number,
    dup: number,
    _retain: number,
    ids: readonly number[] | null,
  ): boolean {
    if (!this.shard.sender.countDirect(publication, this.connection, qos, packetId, dup)) return false;
    if (qos === 0) this.receiver.receive(publication.compactCopy(), 0, 0, false, null);
    else this.receiver.receive(publication, packetId, this.inboxConsumer!.seqOf(packetId), dup === 1, ids);
    return true;
  }

  override writeBurst(): boolean {
    return false;
  }
}
