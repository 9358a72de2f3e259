import { NO_BYTES } from '../../../common/base/bytes.js';
import { Fifo } from '../../../common/base/fifo.js';
import type { InsertTarget } from '../../../common/contract/inbox-messages.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { Publication } from '../message/publication.js';
import { Source, type StoreRoute } from '../message/source.js';
import { assertSameTenant, type Tenant } from '../message/tenant.js';
import { Topic } from '../message/topic.js';
import type { Turns } from '../thread/turns.js';

/** Further inserts wait while this many bytes are unanswered. */
const PENDING_BYTES_MAX = 2 * 1024 * 1024; // @tiny 256 4096
const TARGETS_MAX = 256; // @tiny 1 2
/** A message of this size that was inserted before waits while further sessions join it, for some ticks of 100 ms. */
const GATHERED_BYTES_MIN = 64 * 1024; // @tiny 2048 4096
const GATHERED_TICKS_MAX = 10;

/** `full` means that some recipient's queue has dropped the message, and `failed` that the store may not have got it. */
export type InsertOutcome = 'stored' | 'full' | 'failed';

/** A persistent session for which a retained message was found. */
export interface Recipient {
  readonly target: InsertTarget;
  /** The insert goes through the session's own store, so that it precedes the session's DETACH. */
  readonly route: StoreRoute;
  readonly feed: {
    readonly tenant: Tenant;
    readonly isEnded: boolean;
    onInserted(outcome: InsertOutcome): void;
  };
}

interface Insert {
  readonly publication: Publication;
  readonly recipients: Recipient[];
}

/**
 * Inserts the retained messages of one tenant into the inboxes of the sessions that have subscribed. It bounds the
 * bytes on their way to the store. Sessions that wait for the same large message share one insert.
 */
export class RetainedInserts extends Source {
  private readonly dispatcher: Dispatcher;
  private readonly turns: Turns;
  /** A placeholder for every retained topic, whose receivers are not needed. */
  private readonly topic: Topic;
  private readonly waiting = new Fifo<Insert>();
  /** The buffers of the large messages that were inserted. */
  private readonly inserted = new WeakSet<Buffer>();
  /** The latest unsent insert for each buffer. Equal large messages have the same buffer (retained-lookups.ts). */
  private readonly latest = new Map<Buffer, Insert>();
  private readonly pending = new Map<Publication, readonly Recipient[]>();
  private pendingBytes = 0;

  constructor({ dispatcher, turns, tenant }: Pick<QueueOwner, 'dispatcher' | 'turns' | 'tenant'>) {
    super();
    this.dispatcher = dispatcher;
    this.turns = turns;
    this.topic = new Topic(tenant, NO_BYTES);
  }

  /** A missing majority must not look like a full queue. */
  override get closesOnRefusal(): boolean {
    return true;
  }

  add(publication: Publication, recipient: Recipient): void {
    assertSameTenant(this.topic.tenant, recipient.feed.tenant);
    const { buffer, costBytes } = publication;
    const latest = this.latest.get(buffer);
    if (latest !== undefined && canJoin(latest, publication, recipient)) {
      latest.recipients.push(recipient);
      return;
    }
    const insert = { publication, recipients: [recipient] };
    this.latest.set(buffer, insert);
    if (this.inserted.has(buffer)) return this.gather(insert, GATHERED_TICKS_MAX);
    if (costBytes >= GATHERED_BYTES_MIN) this.inserted.add(buffer);
    this.submit(insert);
  }

  private gather(insert: Insert, ticksLeft: number): void {
    const count = insert.recipients.length;
    this.turns.atNextTick(() => {
      if (ticksLeft > 1 && insert.recipients.length > count) this.gather(insert, ticksLeft - 1);
      else this.submit(insert);
    });
  }

  private submit(insert: Insert): void {
    this.waiting.push(insert);
    this.sendWaiting();
  }

  private sendWaiting(): void {
    while (this.waiting.length > 0 && this.pendingBytes < PENDING_BYTES_MAX) this.send(this.waiting.shift()!);
  }

  private send(insert: Insert): void {
    const { publication } = insert;
    if (this.latest.get(publication.buffer) === insert) this.latest.delete(publication.buffer);
    // The client id of an ended session may belong to a new session by now.
    const recipients = insert.recipients.filter(({ feed }) => !feed.isEnded);
    for (const { feed } of insert.recipients) if (feed.isEnded) feed.onInserted('failed');
    if (recipients.length === 0) return;
    const targets = recipients.map(({ target }) => target);
    publication.topic = this.topic;
    this.pending.set(publication, recipients);
    this.pendingBytes += publication.costBytes;
    this.dispatcher.inserts.insertFor(publication, this, targets, recipients[0]!.route);
  }

  override settle(publication: Publication): void {
    const recipients = this.pending.get(publication)!;
    publication.waits--;
    this.pending.delete(publication);
    this.pendingBytes -= publication.costBytes;
    this.sendWaiting();
    const outcome = publication.failure === null ? 'stored' : publication.mustBeResent ? 'failed' : 'full';
    for (const { feed } of recipients) feed.onInserted(outcome);
  }
}

function canJoin(
  { publication, recipients }: Insert,
  found: Publication,
  { feed, route }: Recipient,
): boolean {
  const isSame =
    publication.payloadStart === found.payloadStart && recipients[0]!.route.store === route.store;
  return isSame && recipients.length < TARGETS_MAX && recipients.at(-1)!.feed !== feed;
}
