import type { DropReason } from '../../../common/contract/drops.js';
import type { Publication } from './publication.js';
import type { Subscription } from './subscription.js';

/** The followed messages that are in flight to one client. */
export interface FollowedPackets {
  /** True if the thread can remember no further message for this client until it acknowledges one. */
  readonly isFull: boolean;
  /** Must see each PUBACK and PUBREC that the queue has awaited. */
  acknowledged(packetId: number, reasonCode: number): void;
  /** Forgets the messages when the connection ends, and reports those that end with it. */
  abandon(): void;
}

/**
 * Learns what becomes of followed messages (contract/deliveries.ts) in an mqtt thread. Such a message must leave its queue
 * singly, as a `Publication`.
 */
export interface DeliveryWatcher<Queue = never> {
  follows(bytes: Uint8Array, topicStart: number, topicEnd: number): boolean;
  followsAnyOf(batch: Publication, subscription: Subscription): boolean;
  /** A queue has sent a message at QoS 1 or 2. `seq` is 0 in a transient session. */
  sent(queue: Queue, message: Publication, seq: number, packetId: number, isShared: boolean): void;
  /** A queue has finished such a message unsent. Without a reason, that of the preceding `dropped` applies. */
  unsent(queue: Queue, message: Publication, seq: number, reason?: 'session_gone'): void;
  dropped(reason: DropReason, message: Publication): void;
}
