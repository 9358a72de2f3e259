import { parseFilter } from '../../../common/topic/topic.js';
import { REASON, UNSUBACK, type UnsubscribePacket } from '../../codec/codec.js';
import { encodeUnsuback } from '../../codec/encoder.js';
import type { Effect } from '../delivery/handover.js';
import { deleteSubscriptions } from '../delivery/inbox-requests.js';
import type { Session } from '../session/session.js';
import { detach } from './attach.js';
import { Control, explanation, respond } from './control.js';
import { subscribedText } from './queue-subscriptions.js';
import { type Store, SubscriptionChange } from './subscription-change.js';

const NO_EFFECT: Effect = done => done();

/**
 * Handles an UNSUBSCRIBE. UNSUBACK is sent when the subscriptions are gone from the shard's index and from the inbox.
 */
export class Unsubscribing extends Control {
  private readonly packet: UnsubscribePacket;

  constructor(session: Session, packet: UnsubscribePacket, bytes: number) {
    super(session, packet.filters.length, bytes);
    this.packet = packet;
  }

  /**
   * A removal takes effect at once, but an addition may need the match thread, the store or an authorizer. The removal
   * waits for it, so that a client that swaps two overlapping filters always has one of them. It also waits for the
   * addition's retained messages, because a later lookup could find one that is newer than the last live message.
   */
  override get followsSteps(): boolean {
    return this.session.pendingSubscribes > 0;
  }

  protected handlePart(start: number, end: number): void {
    const { session, codes } = this;
    const { topicLimits } = session.io;
    const texts = this.packet.filters.slice(start, end).map(text => subscribedText(session, text));
    const change = new SubscriptionChange(session);
    for (const text of texts) {
      const filter = parseFilter(text, topicLimits);
      if (filter.kind === 'invalid') codes.push(REASON.topicFilterInvalid);
      else {
        change.note(text, filter);
        codes.push(detach(session, text) ? REASON.success : REASON.noSubscriptionExisted);
      }
    }
    const store: Store = (queue, done) => deleteSubscriptions(queue, texts, done);
    change.commit(NO_EFFECT, store, () => this.proceed());
  }

  protected respond(): void {
    const { session, codes } = this;
    const { connection } = session;
    const { version, packetBytesMax } = connection;
    const reason = explanation(connection, codes);
    if (this.onFinished === null)
      respond(
        session,
        UNSUBACK,
        encodeUnsuback(version, this.packet.packetId, codes, packetBytesMax, reason),
      );
  }

  protected conclude(): void {
    const { session, codes } = this;
    const gone = this.packet.filters.filter((_, i) => codes[i] === REASON.success);
    if (gone.length === 0) return;
    session.hooks.observer?.unsubscribed?.(session.identity, gone);
    for (const filter of gone) session.hooks.monitor?.events?.unsubscribed(session, filter);
  }
}
