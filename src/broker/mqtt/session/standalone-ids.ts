import { assert } from '../../../common/base/assert.js';
import type { ByteReader } from '../../../common/base/bytes.js';
import { renewedMap } from '../../../common/base/renewed-map.js';
import { WaitGroup } from '../../../common/base/wait-group.js';
import { bucketOf, type ClientPresence } from '../../../common/contract/client-presence.js';
import { OP, STATUS } from '../../../common/contract/contract.js';
import { mayTake, type Owner, prevails, UNCHECKED } from '../../../common/contract/owner.js';
import {
  type Eviction,
  type Ownership,
  readEviction,
  writeEviction,
} from '../../../common/contract/session-dict.js';
import { type HashKeys, hashBytes, mix } from '../../../common/topic/hash.js';
import { TextScratch } from '../../../common/topic/level-key.js';
import { type Caller, callback } from '../peers/caller.js';
import type { Links } from '../peers/thread-peers.js';
import { type Claimant, type ClaimOutcome, type ClientIds, readClaimOutcome } from './client-ids.js';

export interface StandaloneIdsOptions {
  readonly presence: ClientPresence;
  readonly caller: Caller;
  readonly links: Pick<Links, 'shard' | 'shards'>;
  readonly keys: HashKeys;
  /** Disconnects a connection that has lost its client id, if it is still open. */
  readonly takeOver: (connection: number) => void;
  /** Returns whether a connection has got its CONNACK and has not closed. */
  readonly isOpen: (connection: number) => boolean;
  /** Asks for a call of `turn`. */
  readonly schedule: () => void;
}

/** A connection's hold on its client id, from the claim until the release. */
class Claim implements Eviction {
  readonly tenant: string;
  readonly clientId: string;
  readonly connection: number;
  readonly ticket: number;
  readonly owner: Owner;
  /** The next claim of this thread in the same bucket. */
  next: Claim | undefined;
  /** Null once the claimant has the outcome. */
  claimant: Claimant | null;
  /** The newer claims that wait for the release, or null if there are none. */
  onReleased: (() => void)[] | null = null;

  constructor(ownership: Ownership, ticket: number, claimant: Claimant, next: Claim | undefined) {
    this.tenant = ownership.tenant;
    this.clientId = ownership.clientId;
    this.connection = ownership.connection;
    this.ticket = ticket;
    this.owner = ownership.owner ?? UNCHECKED;
    this.next = next;
    this.claimant = claimant;
  }
}

type Respond = (outcome: ClaimOutcome) => void;

/**
 * Decides the client ids of a standalone node among its mqtt threads, without a directory.
 *
 * A thread knows only its own claims, and shows their buckets in shared memory (contract/client-presence.ts). A claim
 * that is alone in its bucket is granted at once. Any other asks each thread that is in the bucket to evict the id. That
 * thread refuses if it has a claim with a higher ticket. Otherwise it ends its claims of the id, and answers when they are
 * released. The claim is granted when all have agreed.
 *
 * Of two claims of one id, at least one sees the other's bit. If that is the newer one, it waits for the older one's
 * release, and if it is the older one, it is refused. A request cannot arrive ahead of an older claim that it should end,
 * because a thread takes a ticket and records its claim in one step.
 *
 * A claim ends none that it may not take (contract/owner.ts). If that one is older and still undecided, the eviction waits
 * for its outcome, so that a claim which is about to be refused does not hold up the owner's next connection.
 *
 * The claims of a thread die with it, as its connections do, and the main thread clears its bits.
 */
export class StandaloneIds implements ClientIds {
  /** The number of claims that are not released. */
  size = 0;
  private readonly options: StandaloneIdsOptions;
  /** The newest claim of each bucket in which this thread's bit is set. */
  private buckets = new Map<number, Claim>();
  private claims = 0;
  /** The evictions that wait for the outcome of a claim. */
  private readonly onDecided = new Map<Claim, (() => void)[]>();
  /** The steps that wait for the end of the turn, so that no connection opens or closes within the handling of another. */
  private readonly deferred: (() => void)[] = [];

  constructor(options: StandaloneIdsOptions) {
    this.options = options;
  }

  claim(ownership: Ownership, claimant: Claimant): void {
    const { presence, links } = this.options;
    const bucket = this.bucketOf(ownership);
    const claim = new Claim(ownership, presence.takeTicket(), claimant, this.buckets.get(bucket));
    this.buckets = renewedMap(this.buckets, ++this.claims).set(bucket, claim);
    this.size++;
    const isShared = presence.enter(bucket);
    if (!isShared && claim.next === undefined) return this.decide(claim, true);
    const all = new WaitGroup(() => this.decide(claim, true));
    const respond = (): Respond => {
      const agreed = all.add();
      return outcome => (outcome === true ? agreed() : this.decide(claim, outcome));
    };
    if (claim.next !== undefined) this.requestFromSelf(claim, respond());
    for (let shard = 0; isShared && shard < links.shards.length; shard++)
      if (shard !== links.shard) this.request(shard, bucket, claim, respond());
    all.close();
  }

  private decide(claim: Claim, outcome: ClaimOutcome): void {
    const { claimant } = claim;
    claim.claimant = null;
    if (this.onDecided.size > 0) {
      for (const step of this.onDecided.get(claim) ?? []) this.defer(step);
      this.onDecided.delete(claim);
    }
    claimant?.onClaimed(outcome);
  }

  private requestFromSelf(claim: Claim, done: Respond): void {
    this.defer(() => this.evict(claim, outcome => this.defer(() => done(outcome))));
  }

  private request(shard: number, bucket: number, claim: Claim, done: Respond): void {
    const { presence, caller, links } = this.options;
    if (!presence.has(bucket, shard)) return done(true);
    const call = callback(
      (status, body) => done(readClaimOutcome(status, body)),
      // The successor of a dead thread may have granted the id before this thread has heard of the death.
      () => this.request(shard, bucket, claim, done),
    );
    writeEviction(caller.begin(OP.SHARD_EVICT, call), claim);
    caller.send(links.shards[shard]!);
  }

  /** Handles SHARD_EVICT. */
  onEvict(peer: number, callId: number, body: ByteReader): void {
    const { caller } = this.options;
    const incarnation = caller.incarnationOf(peer);
    this.evict(readEviction(body), outcome => {
      if (typeof outcome === 'boolean')
        return caller.reply(peer, incarnation, callId, outcome ? STATUS.OK : STATUS.GONE);
      if (caller.incarnationOf(peer) !== incarnation) return;
      caller.beginReply(callId, outcome.isOpen ? STATUS.OWNED : STATUS.CONTESTED).text(outcome.owner);
      caller.send(peer);
    });
  }

  private evict(eviction: Eviction, done: Respond): void {
    const { tenant, clientId, ticket, owner } = eviction;
    const losers: Claim[] = [];
    for (let claim = this.buckets.get(this.bucketOf(eviction)); claim !== undefined; claim = claim.next) {
      if (claim.clientId !== clientId || claim.tenant !== tenant || claim.ticket === ticket) continue;
      const mayEnd = claim.claimant !== null || mayTake(owner, claim.owner);
      if (mayEnd && prevails(owner, claim.owner, ticket > claim.ticket)) losers.push(claim);
      else return this.yieldTo(claim, eviction, done);
    }
    const all = new WaitGroup(() => done(true));
    for (const claim of losers) {
      if ((claim.onReleased ??= []).push(all.add()) > 1) continue;
      if (claim.claimant === null) this.options.takeOver(claim.connection);
      else this.decide(claim, mayTake(claim.owner, owner) ? false : { owner, isOpen: false });
    }
    all.close();
  }

  /** Answers an eviction that cannot end a claim. */
  private yieldTo(claim: Claim, eviction: Eviction, done: Respond): void {
    if (mayTake(eviction.owner, claim.owner)) return done(false);
    if (claim.claimant === null || claim.ticket > eviction.ticket)
      return done({ owner: claim.owner, isOpen: this.options.isOpen(claim.connection) });
    const steps = this.onDecided.get(claim) ?? [];
    steps.push(() => this.evict(eviction, done));
    this.onDecided.set(claim, steps);
  }

  release(ownership: Ownership): void {
    const bucket = this.bucketOf(ownership);
    let previous: Claim | undefined;
    let claim = this.buckets.get(bucket);
    for (; claim !== undefined && claim.connection !== ownership.connection; claim = claim.next)
      previous = claim;
    assert(claim?.claimant === null, 'a claim is released once, after its outcome');
    if (previous !== undefined) previous.next = claim.next;
    else if (claim.next !== undefined) this.buckets.set(bucket, claim.next);
    else {
      this.buckets.delete(bucket);
      this.options.presence.leave(bucket);
    }
    this.size--;
    if (claim.onReleased !== null) for (const done of claim.onReleased) done();
  }

  /** Takes the deferred steps. Call it at the end of each turn, before the output is written. */
  turn(): void {
    const { deferred } = this;
    if (deferred.length === 0) return;
    // The loop also takes the steps that are added meanwhile.
    for (const step of deferred) step();
    deferred.length = 0;
  }

  private defer(step: () => void): void {
    this.deferred.push(step);
    this.options.schedule();
  }

  private bucketOf({ tenant, clientId }: Pick<Ownership, 'tenant' | 'clientId'>): number {
    return bucketOf(mix(this.hashOf(clientId) + mix(this.hashOf(tenant))));
  }

  private hashOf(text: string): number {
    const end = TEXT.encode(text);
    return hashBytes(this.options.keys, TEXT.bytes, 0, end);
  }
}

/** This scratch memory is used within one synchronous call only. */
const TEXT = new TextScratch();
