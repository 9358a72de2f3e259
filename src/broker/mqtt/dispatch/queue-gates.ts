import { OP, STATUS } from '../../../common/contract/contract.js';
import { AMOUNT } from '../../tenants/tenants.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { Topic, Waiter } from '../message/topic.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import { LINE } from '../thread/work-limit.js';
import type { Taps } from './taps.js';

/** A source that a gate can hold, and later let go on. */
type GatedSource = Source & Waiter;

/** The closed gate of one full sink or queue. */
export class Gate {
  readonly tenant: string;
  readonly clientId: string;
  /** The publishers whose next message waits to be dispatched. */
  readonly held = new Set<GatedSource>();
  /** The messages that the queue has stored beyond its bound, and that are not acknowledged yet. */
  readonly withheld = new Map<Source, Publication[]>();
  isRequesting = false;

  constructor(tenant: string, clientId: string) {
    this.tenant = tenant;
    this.clientId = clientId;
  }

  /** Holds back the acknowledgements of a publication's messages from `index` on. */
  withhold(publication: Publication, index: number, publisher: Source): void {
    if (publisher.drains(this.clientId)) return;
    const withheld = (publication.withheld ??= { from: index, waits: 0, acknowledged: 0 });
    withheld.from = Math.min(withheld.from, index);
    withheld.waits++;
    publication.waits++;
    if (this.withheld.get(publisher)?.push(publication) === undefined)
      this.withheld.set(publisher, [publication]);
  }

  settle(publisher: Source): void {
    const publications = this.withheld.get(publisher) ?? [];
    this.withheld.delete(publisher);
    for (const publication of publications) {
      publication.withheld!.waits--;
      publisher.settle(publication);
    }
  }

  release(publisher: GatedSource): void {
    this.settle(publisher);
    if (this.held.delete(publisher)) publisher.advance();
  }
}

/**
 * Makes clients wait for the bridges, sinks and queues with `whenFull: wait`.
 *
 * Such a queue stores the messages that are under way when it becomes full, and its reply closes the thread's gate. Later
 * QoS 1 and 2 messages to its topics stay in their `Publisher`, before any receiver has them. So nothing is repeated or
 * reordered, and `limits.pendingPublishBytesMax` bounds each client's memory. The thread asks the store in each tick
 * whether the gate may open. A tenant's quota of queued bytes closes gates too. Other topics, other clients and the store
 * never wait. Neither do the queue's own members, because they may finish a job only when its follow-up job is acknowledged.
 * Nor does a bridge wait for its own queue, whose acknowledgements share a connection with its incoming messages.
 */
export class QueueGates {
  private readonly router: Pick<Router, 'caller' | 'storeOf' | 'tenant'>;
  private readonly taps: Taps;
  private closed: readonly Gate[] = [];

  constructor(router: QueueGates['router'], taps: Taps) {
    this.router = router;
    this.taps = taps;
  }

  get isAnyClosed(): boolean {
    return this.closed.length > 0;
  }

  /** Returns true if this node declares a sink or a queue with that session, whose publishers wait. */
  has(tenant: string, clientId: string): boolean {
    return this.taps.ofOwner(tenant, clientId).some(({ waitsWhenFull }) => waitsWhenFull);
  }

  close(tenant: string, clientId: string): Gate {
    let gate = this.find(tenant, clientId);
    if (gate === undefined) this.closed = [...this.closed, (gate = new Gate(tenant, clientId))];
    return gate;
  }

  /** Closes the gates of a topic, because its tenant's quota has no room. Returns false if the topic has none. */
  closeAll(topic: Topic): boolean {
    const awaited = this.taps.of(topic).filter(({ waitsWhenFull }) => waitsWhenFull);
    for (const { clientId } of awaited) this.close(topic.tenant.name, clientId);
    return awaited.length > 0;
  }

  /** Returns a closed gate in the way of a publisher's messages to a topic, if there is one. */
  closedFor(topic: Topic, publisher: Source): Gate | undefined {
    for (const { clientId, waitsWhenFull } of this.taps.of(topic)) {
      const gate = waitsWhenFull ? this.find(topic.tenant.name, clientId) : undefined;
      if (gate !== undefined && !publisher.drains(clientId)) return gate;
    }
    return undefined;
  }

  private find(tenant: string, clientId: string): Gate | undefined {
    for (const gate of this.closed) if (gate.clientId === clientId && gate.tenant === tenant) return gate;
    return undefined;
  }

  /** Returns true if a publisher waits at any gate. */
  holds(publisher: GatedSource): boolean {
    return this.closed.some(({ held, withheld }) => held.has(publisher) || withheld.has(publisher));
  }

  /** Acknowledges the messages of a publisher that full queues have stored. */
  settle(publisher: GatedSource): void {
    for (const gate of this.closed) gate.settle(publisher);
  }

  /** Lets a publisher pass the gates of the queues that it has begun to drain. */
  onJoined(publisher: GatedSource): void {
    for (const gate of this.closed) if (publisher.drains(gate.clientId)) gate.release(publisher);
  }

  /** Ends the waiting of a client whose connection has ended, so that its will and its next connection can follow. */
  onEnded(publisher: GatedSource): void {
    for (const gate of this.closed) gate.release(publisher);
  }

  tick(): void {
    for (const gate of this.closed)
      if (!this.has(gate.tenant, gate.clientId)) this.open(gate);
      else if (!gate.isRequesting && this.hasQuota(gate)) this.request(gate);
  }

  private hasQuota({ tenant }: Gate): boolean {
    return this.router.tenant(tenant).account?.hasCapacityFor(AMOUNT.QUEUED_BYTES) !== false;
  }

  private request(gate: Gate): void {
    const { caller } = this.router;
    const onResponse = (status?: number) => {
      gate.isRequesting = false;
      if (status === STATUS.OK) this.open(gate);
    };
    gate.isRequesting = true;
    caller
      .begin(
        OP.INBOX_HAS_CAPACITY,
        callback(onResponse, () => onResponse()),
      )
      .text(gate.tenant)
      .text(gate.clientId);
    caller.send(this.router.storeOf(gate.tenant));
  }

  /** The held publishers take turns with the other clients of the store. */
  private open(gate: Gate): void {
    this.closed = this.closed.filter(other => other !== gate);
    const { caller } = this.router;
    for (const publisher of gate.held) {
      // Each takes a slot of its own, so that few pass before the queue can close the gate again.
      const onSlot = () => {
        publisher.advance();
        caller.sendHeld?.();
      };
      if (caller.storeRequests?.isReached)
        caller.storeRequests.wait(LINE.ofMessages({ name: gate.tenant }), { onSlot });
      else onSlot();
    }
    for (const publisher of gate.withheld.keys()) gate.settle(publisher);
  }
}
