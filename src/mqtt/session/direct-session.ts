import type { DirectReceiver } from '../connection/connection-socket.js';
import type { Publication } from '../message/publication.js';
import { Session } from './session.js';

/** The credit stays small even if the in-flight limit is large, because the receiver is bounded by bytes. */
const PREFETCH_MAX = 256;

/**
 * A persistent session whose messages go to a receiver in this thread as objects. A packet would have to be encoded and
 * decoded, and has no place for the origin, the time of arrival or the sequence number.
 */
export class DirectSession extends Session {
  private get receiver(): DirectReceiver {
    return this.connection.socket.bridge!.receiver!;
  }

  protected override inflightMaxFor(receiveMax: number): number {
    return receiveMax;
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

  override writeStored(): boolean {
    return false;
  }

  override writeBatch(): boolean {
    return false;
  }
}
