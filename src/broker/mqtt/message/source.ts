import type { StatusStamp } from '../../../common/contract/fence.js';
import type { Origin } from '../../../common/contract/origin.js';
import type { StoreLoss } from '../peers/store-loss.js';
import type { Publication } from './publication.js';

/**
 * Keeps the inserts of one source in order. Two stores may pass requests on at different speeds, so a source changes its
 * store only when all its inserts have succeeded. One that has failed may still take effect, and stays open for ever.
 */
export class StoreRoute {
  store = 0;
  openInserts = 0;
  /** The open inserts that name the source. A gateway may hold them in its line, where a shared request would overtake them. */
  namedInserts = 0;

  onSent(store: number, isNamed: boolean): void {
    this.store = store;
    this.openInserts++;
    if (isNamed) this.namedInserts++;
  }

  onStored(isNamed: boolean): void {
    this.openInserts--;
    if (isNamed) this.namedInserts--;
  }

  /** Returns a route that never changes, because only `store` knows the source's attachment. */
  static fixedAt(store: number): StoreRoute {
    const route = new StoreRoute();
    route.store = store;
    route.openInserts = 1;
    return route;
  }
}

const NO_CLIENT: Origin = { clientId: '', user: '' };

/**
 * The origin of a message, as far as dispatching needs to know it. The defaults describe the broker itself, which has no
 * connection. They are getters, so that they take no memory in a session.
 */
export class Source {
  /** The client id, which No Local needs. It is empty for the broker itself. */
  readonly clientId: string;
  /** True if the source can be told that a message was refused. Otherwise the message is retried until it is stored. */
  readonly supportsReasonCodes: boolean;
  /** An unsigned 32-bit number that identifies the source to other threads and nodes. */
  readonly sourceKey: number;

  constructor(clientId = '', supportsReasonCodes = true, sourceKey = 0) {
    this.clientId = clientId;
    this.supportsReasonCodes = supportsReasonCodes;
    this.sourceKey = sourceKey;
  }

  /** The client whose member of an ordered group gets the source's messages. */
  get author(): string {
    return this.clientId;
  }

  /** Called when a reply that `publication` awaited has arrived. Its `failure` is set if the reply was not OK. */
  settle(publication: Publication): void {
    publication.waits--;
  }

  /** Returns the last message that the source has retained on the topic of an unfinished one, which may be that one. */
  newestRetained(publication: Publication): Publication {
    return publication;
  }

  // -- A client's connection -----------------------------------------------------------------------------------

  /** The publisher as taps record it. */
  get origin(): Origin {
    return NO_CLIENT;
  }

  /** The encoded origin that is stored with the source's retained messages, if No Local may concern them. */
  get retainedOrigin(): Buffer | null {
    return null;
  }

  /** The inbox attachment of a connection that has or had a stored session, otherwise 0. */
  get attachment(): number {
    return 0;
  }

  /** True if the marks of the source's QoS 2 messages keep their answers (contract/inbox.ts). */
  get keepsAnswers(): boolean {
    return false;
  }

  /** Lets the source's inserts go straight to the store that serves their receivers. */
  get storeRoute(): StoreRoute | undefined {
    return undefined;
  }

  /** True if a store's refusal must close the connection and fail all messages that the store has not been given yet. */
  get closesOnRefusal(): boolean {
    return false;
  }

  /** True for an MQTT 5 client and the API, which learn that no receiver has taken a message. */
  get isToldOfMisses(): boolean {
    return false;
  }

  /** True if the source can wait for a full sink or queue (dispatch/queue-gates.ts). */
  get canWait(): boolean {
    return false;
  }

  /** Returns true if the source takes the jobs of the queue with that client id, and so never waits for it. */
  drains(_clientId: string): boolean {
    return false;
  }

  /** Returns true if the source has a retained will on the topic at [start, end) (contract/fence.ts). */
  isStatusTopic(_bytes: Buffer, _start: number, _end: number): boolean {
    return false;
  }

  /** Returns the source's stamp if the message's topic is that of its status. */
  stampFor(_publication: Publication): StatusStamp | null {
    return null;
  }

  /** Called when the retained store knows a newer connection of the client, or has the will of this one. */
  onSuperseded(): void {}

  /** Called when a store died with a message of this source. The message fails, although it may have been stored. */
  onStoreLost(_reason: StoreLoss): void {}

  // -- Parts of the broker -------------------------------------------------------------------------------------

  /** True if the source learns even at QoS 0 that a message was not retained, or that the queue of a tap was full. */
  get awaitsStoresAtQos0(): boolean {
    return false;
  }

  /** True if the messages move between members of a shared group. They wait for full links and late replies. */
  get isMove(): boolean {
    return false;
  }

  /** True if the messages leave another queue, and so count against `quotas.queuedBytesMax` already. */
  get isExemptFromQuota(): boolean {
    return false;
  }
}

/** The source of messages whose outcome nobody awaits. */
export const NO_SOURCE = new Source();
