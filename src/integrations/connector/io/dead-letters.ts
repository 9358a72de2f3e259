import { setTimeout as sleep } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import { append, countFull, editQueue } from '../../../broker/mqtt/operator/stored-queues.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import { letterBytesMaxOf } from '../../../broker/tenants/queue-quota.js';
import type { LimitedLog } from '../../../common/base/limited-log.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import {
  DEAD_LETTERS_ID_PREFIX,
  expirySecondsFor,
  wrapLetter,
} from '../../../common/contract/dead-letters.js';
import { Message, NO_CAPACITY } from '../../../common/contract/message.js';
import { QUEUE_ID_PREFIX } from '../../../common/contract/queues.js';
import { birthFilterOf } from '../../../common/sparkplug/topics.js';
import { type IfNoRoom, type LetterResult, LetterWriter } from '../letter-writer.js';
import { isStoredNumber, type Numbered, recordIdOf, uuidOf } from '../sink-record.js';
import { LetterPublisher } from './letter-publisher.js';

export interface DeadLettersOptions {
  readonly shard: Shard;
  readonly tenant: string;
  /** The client id of the bridge, the sink or the queue. */
  readonly clientId: string;
  readonly topic: string;
  /** Takes the reasons instead of the letters. A tenant can read those, and a reason may describe a target for all tenants. */
  readonly reasonLog?: LimitedLog | undefined;
}

const REASON_LENGTH_MAX = 500;
const HIDDEN_REASON = "the sink could not write the message; the broker's log has the cause";
const RETRY_MS = 1_000;

/** Keeps and publishes the messages that a bridge, a sink or a queue has given up. */
export class DeadLetters {
  private readonly options: DeadLettersOptions;
  private readonly source: string;
  private readonly writer: LetterWriter;
  private readonly publisher: LetterPublisher;

  constructor(options: DeadLettersOptions) {
    const { shard, tenant, clientId, topic } = options;
    this.options = options;
    this.source = clientId.slice(BRIDGE_ID_PREFIX.length);
    const session = { tenant, clientId: DEAD_LETTERS_ID_PREFIX + this.source };
    this.publisher = new LetterPublisher(shard, tenant, clientId, topic);
    this.writer = new LetterWriter({
      clock: shard.turns,
      bytesMax: () => this.bytesMax,
      async renew(limits) {
        const expirySeconds = expirySecondsFor(shard.io.limits);
        return (await editQueue(shard, { ...session, expirySeconds, limits })).kind === 'ok';
      },
      append: ({ message, id }) => append(shard, session, message, id),
      onDropped: () => shard.drops.count('store_unavailable'),
      onDroppedForRoom: () => countFull(shard, session),
      onFull: () => shard.dispatcher.dropLog.lettersWait(tenant, session.clientId),
      pause: () => sleep(RETRY_MS, undefined, { ref: false }),
    });
  }

  private get bytesMax(): number {
    const { shard, tenant } = this.options;
    const { policy, noCapacity } = shard.tenants.accountOf(tenant);
    const bytesMax = letterBytesMaxOf(shard.io.limits.deadLetterBytesMax, policy.quotas.queuedBytesMax);
    // The store adds no letter while the tenant has no room for any. The smallest limit lets `status` report that.
    return noCapacity & NO_CAPACITY.LETTERS ? Math.min(1, bytesMax) : bytesMax;
  }

  /** Calls `done`, possibly at once, when the letter is returned, or is kept or dropped and then published. */
  send(
    { publication, number, id: earlierId }: Numbered,
    detail: string,
    done: (result: LetterResult) => void,
    ifNoRoom: IfNoRoom = 'wait',
  ): void {
    const { shard, tenant, reasonLog } = this.options;
    const message = publication.toMessage(new Message());
    const id = earlierId ?? recordIdOf(message, number, this.source, tenant, crc32);
    // MQTT forbids U+0000 in a string, and a target may quote it.
    const cause = detail.slice(0, REASON_LENGTH_MAX).replaceAll('\0', ' ');
    reasonLog?.write(
      () => ({ bridge: this.source, tenant, id: uuidOf(id), reason: cause }),
      'the cause of a dead letter',
    );
    const reason = reasonLog ? `${HIDDEN_REASON} under the id ${uuidOf(id)}` : cause;
    const publish = (result: LetterResult) => {
      if (result === 'returned') return done(result);
      if (this.mayPublish(publication.topicBytes.toString()))
        return this.publisher.send(publication, reason, () => done(result));
      shard.drops.count('not_authorized');
      done(result);
    };
    if (this.bytesMax === 0) return publish('kept');
    this.writer.keep({
      message: wrapLetter({ message, reason, givenUpAtMs: shard.turns.clusterMs() }),
      id,
      isStored: isStoredNumber(number),
      ifNoRoom,
      done: publish,
    });
  }

  /** A tenant can make its messages fail, and chooses the topic of a queue's letters. Neither may lift a denial for all tenants. */
  private mayPublish(original: string): boolean {
    const { shard, tenant, clientId, topic } = this.options;
    const { deniesTenant } = shard.hooks;
    if (deniesTenant === undefined) return true;
    const isChosen = clientId.startsWith(QUEUE_ID_PREFIX) && topic !== `$dead-letters/${this.source}`;
    if (isChosen && deniesTenant(tenant, 'publish', topic)) return false;
    const isHidden = (one: string | undefined) => one !== undefined && deniesTenant(tenant, 'subscribe', one);
    // A Sparkplug certificate is a copy of its birth.
    return isHidden(topic) || ![original, birthFilterOf(original)].some(isHidden);
  }

  /** Abandons the letters of stored messages, because their queue sends them again to the next connection. */
  forgetStored(): void {
    this.writer.forget(({ isStored }) => isStored);
  }

  close(): void {
    this.writer.forget(() => true);
    this.publisher.close();
  }
}
