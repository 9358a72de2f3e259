import type { ConnectionStamp } from '../../contract/fence.js';
import type { Origin } from '../../contract/origin.js';
import type { StoreLoss } from '../peers/store-loss.js';
import type { StoreRoute } from '../routing/serving-stores.js';
import type { Publication } from './publication.js';

/** The origin of a message, as far as routing needs to know it. */
export interface Source {
  /** An unsigned 32-bit number that identifies the source to ordered shared groups. */
  readonly sourceKey: number;
  /** The client id, which No Local needs. It is empty for the broker itself. */
  readonly clientId: string;
  /** The client, for taps. */
  readonly identity?: Origin;
  /** The inbox attachment of a connection that has or had a stored session, otherwise 0. */
  readonly attachment: number;
  /** Lets the source's inserts go straight to the store that serves their receivers. */
  readonly storeRoute?: StoreRoute;
  /** True if the source can be told that a message was refused. Otherwise the message is retried until it is stored. */
  readonly supportsReasonCodes: boolean;
  /** Called when a reply that `publication` awaited has arrived. Its `failure` is set if the reply was not OK. */
  settle(publication: Publication): void;
  /** Called when a store died with a message of this source, so that it is unknown whether the message was stored. */
  onStoreLost(reason: StoreLoss): void;
  /**
   * True if a store's refusal must close the connection and fail all messages that the store has not been given yet.
   */
  readonly closesOnRefusal?: boolean;
  /** True if a message that is not retained counts as refused, at every QoS and whichever limit is the reason. */
  readonly insistsOnRetain?: boolean;
  /** Returns the source's stamp if it has a retained will on this topic (contract/fence.ts). */
  stampFor?(topic: Buffer): ConnectionStamp | null;
  /** Called when the retained store knows a newer connection of the client, or has the will of this one. */
  onSuperseded?(): void;
  /** True if the source waits until the taps have stored a QoS 0 message, so that it learns of a full queue. */
  readonly awaitsTaps?: boolean;
  /** True if the messages move between members of a shared group. They wait for full links and late replies. */
  readonly isMove?: boolean;
  /** True for a connected client, which can wait for a full sink or queue (queue-gates.ts). */
  readonly canWait?: boolean;
  /** Returns true if the source takes the jobs of the queue with that client id, and so never waits for it. */
  drains?(clientId: string): boolean;
  /** True if its messages leave another queue, and so count against `quotas.queuedBytesMax` already. */
  readonly isExemptFromQuota?: boolean;
}
