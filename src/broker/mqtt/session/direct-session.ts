import type { MessageHead } from '../../../common/contract/message.js';
import type { DirectReceiver } from '../connection/connection-socket.js';
import type { SendOptions } from '../connection/sender.js';
import { Publication } from '../message/publication.js';
import { Session } from './session.js';

/** Until the receiver proves fast, its credit stays small even if the in-flight limit is large, because it is bounded by bytes. */
const PREFETCH_MAX = 256;

/**
 * A persistent session whose messages go to a receiver in this thread as objects. A packet would have to be encoded and
 * decoded, and has no place for the origin, the time of arrival or the sequence number.
 */
export class DirectSession extends Session {
  private get receiver(): DirectReceiver {
    return this.connection.socket.bridge!.receiver!;
  }

  override get inflightLimit(): number {
    return 65_535;
  }

  override get takesAnyPacketId(): boolean {
    return true;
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
    if (!this.io.sender.countDirect(publication, this.connection, qos, packetId, dup)) return false;
    if (qos === 0) this.receiver.receive(publication.compactCopy(), 0, 0, false, null);
    else this.receiver.receive(publication, packetId, this.storedQueue!.seqOf(packetId), dup === 1, ids);
    return true;
  }

  override writeStored(
    bytes: Uint8Array,
    message: MessageHead,
    { qos, ids }: SendOptions,
    packetId: number,
    seq = 0,
  ): boolean {
    if (
      message.expirySeconds >= 0 ||
      this.hooks.deliveries?.follows(bytes, message.topicStart, message.topicEnd)
    )
      return false;
    const publication = Publication.copied(bytes, message);
    this.io.sender.countDirect(publication, this.connection, qos, packetId, 0);
    this.receiver.receive(publication, packetId, seq, false, ids);
    return true;
  }

  override writeBatch(): boolean {
    return false;
  }
}
