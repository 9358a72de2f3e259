import { STATUS } from '../../contract/contract.js';
import type { Identity } from '../../plugin/plugin.js';
import type { PublishAcl } from '../auth/publish-acl.js';
import type { ReadAcl } from '../auth/read-acl.js';
import type { Rights } from '../auth/recheck.js';
import { REASON } from '../codec/packet.js';
import type { Connection } from '../connection/connection.js';
import type { Publication } from '../publish/publication.js';
import { PublishedTopics } from '../publish/published-topics.js';
import { Publisher, type Step } from '../publish/publisher.js';
import type { Shard } from '../shard.js';
import type { Tenant } from '../tenant.js';
import type { InboxConsumer } from './inbox-consumer.js';
import type { Inbound } from './inflight-in.js';
import { Window } from './inflight-out.js';
import { acknowledgePublish } from './publish-in.js';
import type { Backlog, Queued } from './queue.js';
import type { RetainedFeed } from './retained-feed.js';
import { SubscriptionSet } from './subscription-set.js';
import { Retaining, type Will } from './will.js';

/**
 * What an accepted connection means: its subscriptions, what it publishes and what it is owed. It lives as long as
 * the connection; what outlives that is in the inbox (`inboxConsumer` is not null then).
 */
export class Session extends Publisher {
  readonly shard: Shard;
  readonly tenant: Tenant;
  readonly connection: Connection;
  readonly clientId: string;
  readonly sourceKey: number;
  readonly supportsReasonCodes: boolean;
  identity: Identity;
  /** The authentication method of CONNECT; null when there was none. */
  authMethod: string | null = null;
  will: Will | null = null;
  /** Seconds that the session outlives its connection. */
  expirySeconds = 0;
  inboxConsumer: InboxConsumer | null = null;
  /** Retained messages being sent; null when none are. */
  feed: RetainedFeed | null = null;
  /** CONNACK has been sent. */
  opened = false;
  /** Nothing more is delivered or accepted. */
  ended = false;
  /** QoS 1 and 2 in flight to the client at most, and so far ([MQTT-3.3.4-9]). */
  readonly windowMax: number;
  readonly subscriptions = new SubscriptionSet();
  readonly window = new Window();
  lastId = 0;
  backlog: Backlog | null = null;
  /** Its QoS 1 and 2 messages; null before the first. */
  inbound: Inbound | null = null;
  private published: PublishedTopics | null = null;
  publishAcl: PublishAcl | null = null;
  /** `Authorizer.decide` refuses the PUBLISH at hand. */
  isRefused = false;
  /** By which it was last looked at whether it may read what it is subscribed to. */
  rights: Rights;
  /** What it may read, where that is not all that it is subscribed to; else null. */
  reads: ReadAcl | null = null;
  /** Messages of shared groups in flight, to be given to another member if this one goes. */
  sharedInFlight: Map<number, Queued> | null = null;
  /** Once it has ended: its last message, and who waits for that. */
  private last: { readonly publication: Publication; readonly done: () => void } | null = null;

  constructor(shard: Shard, connection: Connection, tenant: Tenant, identity: Identity, receiveMax: number) {
    super(shard.router);
    this.shard = shard;
    this.connection = connection;
    this.tenant = tenant;
    this.identity = identity;
    this.rights = shard.rights;
    this.clientId = identity.clientId;
    this.supportsReasonCodes = connection.version === 5;
    this.sourceKey = shard.sourceKeyOf(identity.clientId);
    this.windowMax = Math.min(receiveMax, shard.limits.inflightOutboundMax);
  }

  // -- what the client publishes -----------------------------------------------------------------------------

  /** SUBSCRIBE or UNSUBSCRIBE: it takes its place among the messages. */
  onControl(step: Step): void {
    this.submitStep(step);
    if (this.pendingBytes > this.shard.limits.pendingPublishBytesMax) this.connection.holdReading();
  }

  /**
   * Publishes the will, behind all that the client itself had published; `done` when those have it who must, or never
   * will.
   */
  publishWill(will: Publication, done: () => void): void {
    const { topicBytes } = will;
    will.topic = this.router.topicOf(this.tenant, topicBytes, 0, topicBytes.length);
    will.packetId = 1; // wants an acknowledgement, whatever its QoS
    this.last = { publication: will, done };
    if (will.will !== 0 && will.retain) this.submitStep(new Retaining(will, this));
    this.submit(will);
  }

  /** Without a will. The store refuses what a connection sends after it has left its session, so that has to wait. */
  whenPublished(done: () => void): void {
    const publication = this.inboxConsumer === null ? undefined : this.lastUnanswered;
    if (publication === undefined) done();
    else this.last = { publication, done };
  }

  get topics(): PublishedTopics {
    return (this.published ??= new PublishedTopics(this.connection, this.tenant));
  }

  mayRead(publication: Publication): boolean {
    return this.reads === null || this.reads.includes(publication.topicBytes);
  }

  override get attachment(): number {
    return this.inboxConsumer?.attachment ?? 0;
  }

  get endsByRefusal(): boolean {
    return this.inboxConsumer !== null && (this.ended || this.holdsBack);
  }

  /**
   * Whoever is told that a QoS 2 message was not taken may use its packet id anew, so first the store has to forget that
   * it came [MQTT-4.3.3-4]. Who is not told sends it again, and then it must be known whom it has reached.
   */
  override settle(publication: Publication): void {
    const { markInstance } = publication;
    if (publication.failure !== REASON.quotaExceeded) return super.settle(publication);
    if (this.connection.version < 5 || this.ended) publication.failure = 0;
    if (publication.failure === 0 || publication.waits > 1 || markInstance === 0 || publication.late !== null)
      return super.settle(publication);
    publication.markInstance = 0;
    this.inboxConsumer!.release(publication.packetId, status => {
      if (status !== STATUS.OK) this.onStoreLost();
      super.settle(publication);
    });
  }

  protected acknowledge(publication: Publication): void {
    if (publication.packetId === 0) return;
    if (this.ended) {
      if (publication === this.last?.publication) this.last.done();
      return;
    }
    acknowledgePublish(this, publication);
  }

  protected override onKept(publication: Publication): void {
    // The will has no packet identifier of the client's.
    if (publication.qos === 2 && !publication.isWill) this.inbound!.wait(publication.packetId);
  }

  protected onPendingDecreased(): void {
    const { limits } = this.shard;
    if (
      this.pendingCount * 2 <= limits.pendingPublishMax &&
      this.pendingBytes * 2 <= limits.pendingPublishBytesMax
    )
      this.connection.releaseReading();
  }

  /** Nothing that is not known to be stored may be acknowledged: the client comes back and sends it again. */
  onStoreLost(): void {
    if (this.inboxConsumer !== null) this.failHeld();
    // It is not the client that died.
    const farewell = this.inboxConsumer === null ? 'keep-will' : 'put-off-will';
    if (!this.ended) this.connection.fail(REASON.serverBusy, '4.13', 'its store was restarted', farewell);
  }

  // -- what the client is sent -------------------------------------------------------------------------------

  sendAck(type: number, packetId: number, reasonCode: number): void {
    this.connection.sendAck(type, packetId, reasonCode);
  }

  /** The socket takes more without the connection's buffer growing above its limit. */
  canWrite(): boolean {
    if (!this.connection.isFull) return true;
    this.connection.starved = true;
    return false;
  }

  get queuedCount(): number {
    return this.backlog === null ? 0 : this.backlog.count;
  }

  /** False when the message counts as delivered without being sent: expired, or too large for the client. */
  write(
    publication: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
  ): boolean {
    return this.shard.sender.send(publication, this.connection, qos, packetId, dup, retain, ids);
  }
}
