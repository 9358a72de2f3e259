import type { ByteReader } from '../../base/bytes.js';
import { WILLS } from '../../base/metrics.js';
import { Message, readMessage } from '../../contract/message.js';
import { readPublishTenant } from '../../contract/shard.js';
import type { Router } from '../routing/router.js';
import { Retaining } from '../session/will.js';
import type { Tenant } from '../tenant.js';
import { Publication } from './publication.js';
import { Publisher } from './publisher.js';
import { statusOf } from './store-calls.js';

/**
 * Publishes for the broker itself: wills, `$SYS`, and messages that a member of a shared group left behind. A request
 * that came with such a message is answered once all that must have it have it.
 */
export class BrokerPublisher extends Publisher {
  readonly sourceKey = 0;
  readonly clientId = '';
  readonly supportsReasonCodes = true;

  publish(tenant: Tenant, publication: Publication): void {
    const bytes = publication.topicBytes;
    publication.topic = this.router.topicOf(tenant, bytes, 0, bytes.length);
    if (publication.will !== 0 && publication.retain) this.submitStep(new Retaining(publication, this));
    this.submit(publication);
  }

  /** To another member of the shared group `key`. */
  reroute(tenant: Tenant, kept: Publication, key: string): void {
    const publication = kept.again();
    publication.onlyGroup = key;
    this.publish(tenant, publication);
  }

  protected acknowledge(publication: Publication): void {
    if (publication.replyPeer < 0) return;
    const { replyPeer, replyIncarnation, replyCall } = publication;
    this.router.caller.reply(replyPeer, replyIncarnation, replyCall, statusOf(publication));
  }

  protected onPendingDecreased(): void {}

  /** The message counts as failed; whoever asked for it asks again. */
  onStoreLost(): void {}
}

/** INBOX_WILL: from a store, or from main for a clean session of a node that has died. Wills do not wait for each other. */
export function publishLeftWill(router: Router, peer: number, callId: number, reader: ByteReader): void {
  const tenant = router.tenant(readPublishTenant(reader));
  const publication = Publication.of(readMessage(reader, new Message()));
  if (peer !== router.links.main) publication.will = router.wills.ofStored(publication);
  publication.publishedAtMs = router.wallMs();
  publication.replyPeer = peer;
  publication.replyIncarnation = router.caller.incarnationOf(peer);
  publication.replyCall = callId;
  router.counters.values[WILLS]! += 1;
  new BrokerPublisher(router).publish(tenant, publication);
}
