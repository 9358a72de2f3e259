import type { Send } from './machine.js';
import type { Address, HostId, Message, Path } from './message.js';
import { DATAGRAM_BYTES_MAX } from './transport.js';
import { messageBytes, PACKET_BYTES } from './wire/message-size.js';

/** The byte budget for the messages of one datagram. */
export const DATAGRAM_BUDGET_BYTES = DATAGRAM_BYTES_MAX - PACKET_BYTES;

/** At most this many packets of a turn are searched for one to append to. A busier turn makes more packets. */
const SEARCHED_MAX = 16;

/** One packet in the making. */
export interface PendingPacket extends Send {
  readonly messages: Message[];
  /** The id of the host that is expected at the address, or 0 if it is unknown. */
  readonly toId: HostId;
  bytes: number;
  /** True if no rumours may be added, because the packet has them already or is part of a burst from the layers above. */
  readonly isFull: boolean;
}

/** Groups the messages of a turn by destination. Messages too large for a datagram go by stream. */
export class Outbox {
  private parcels: PendingPacket[] = [];

  get size(): number {
    return this.parcels.length;
  }

  /** A message that is too large for a datagram goes by stream, whatever `path` says. */
  push(to: Address, toId: HostId, path: Path, message: Message): void {
    const bytes = messageBytes(message);
    const way: Path = bytes > DATAGRAM_BUDGET_BYTES ? 'stream' : path;
    const limit = way === 'stream' ? Number.POSITIVE_INFINITY : DATAGRAM_BUDGET_BYTES;
    const { parcels } = this;
    for (let at = Math.min(parcels.length, SEARCHED_MAX) - 1; at >= 0; at--) {
      const parcel = parcels[at]!;
      if (parcel.to !== to || parcel.path !== way || parcel.bytes + bytes > limit) continue;
      parcel.messages.push(message);
      parcel.bytes += bytes;
      return;
    }
    const isFull = message.kind === 'crdt' || message.kind === 'payload';
    parcels.push({ to, toId, path: way, messages: [message], bytes, isFull });
  }

  /** Sends a message in a datagram that carries nothing else. */
  pushAlone(to: Address, message: Message): void {
    this.add({
      to,
      toId: 0,
      path: 'datagram',
      messages: [message],
      bytes: DATAGRAM_BUDGET_BYTES,
      isFull: true,
    });
  }

  /** A whole packet, not merged with others. */
  add(parcel: PendingPacket): void {
    this.parcels.push(parcel);
  }

  take(): PendingPacket[] {
    const taken = this.parcels;
    if (taken.length > 0) this.parcels = [];
    return taken;
  }
}
