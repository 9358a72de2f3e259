import type { Packets, Sender } from '../connection/sender.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import { markAsLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import { SHARED_BYTES_MIN } from '../output/output-memory.js';

/** The messages that a lookup has found for one filter. All its readers share them, and their packets at QoS 0. */
export class FilterPage {
  readonly messages: readonly Publication[];
  /** Undefined if the filter has no more messages. */
  readonly cursor: Buffer | undefined;
  /** The time of the newest message. */
  readonly newestMs: number;
  /** False if a packet depends on the time, or if sessions share the large payloads more cheaply as they are. */
  private readonly isEncodable: boolean;
  private readonly packets: [Packets | undefined, Packets | undefined] = [undefined, undefined];
  private isNoted = false;

  constructor(messages: readonly Publication[], cursor: Buffer | undefined) {
    this.messages = messages;
    this.cursor = cursor;
    let [newestMs, payloadBytes, expires] = [0, 0, false];
    for (const message of messages) {
      newestMs = Math.max(newestMs, message.publishedAtMs);
      payloadBytes += message.payloadBytes;
      expires ||= message.expirySeconds >= 0;
    }
    this.newestMs = newestMs;
    this.isEncodable = !expires && payloadBytes < messages.length * SHARED_BYTES_MIN;
  }

  /**
   * Sends all messages at QoS 0 in one piece, and returns their bytes. Returns 0 if the connection needs other packets.
   * The caller has made sure that none of them needs a check.
   */
  sendTo(session: QueueOwner): number {
    const { connection } = session;
    const { sender } = connection.io;
    if (!this.isEncodable || connection.line?.isDue || connection.aliases !== null) return 0;
    if (sender.monitor !== null) return 0;
    const packets = this.packetsFor(sender, connection.version === 5);
    if (packets.largestBytes > connection.packetBytesMax) return 0;
    sender.sendPackets(packets, connection);
    // The thread's notes on such messages are the same for all these sessions.
    if (!this.isNoted)
      for (const message of this.messages) {
        markAsLookedUp(message);
        session.onRetainedSent(message, null);
      }
    this.isNoted = true;
    return packets.bytes.length;
  }

  private packetsFor(sender: Sender, isV5: boolean): Packets {
    return (this.packets[isV5 ? 1 : 0] ??= sender.encodeRetained(this.messages, isV5));
  }
}
