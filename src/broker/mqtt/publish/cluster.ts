import type { ReceiveMemory } from '../../transport/receive-memory.js';
import type { ClusterOutput, Dispatcher } from '../dispatch/dispatcher.js';
import { Egress } from '../dispatch/egress.js';
import { Stalls } from '../dispatch/stalls.js';
import { WillCheck } from '../dispatch/will-check.js';
import type { Remote } from '../peers/remote.js';
import { Ingress } from './ingress.js';

/** The thread as the parts of a cluster see it. */
export interface ClusterOptions {
  readonly monotonicMs: () => number;
  readonly remote: Remote;
  readonly memory: ReceiveMemory;
  /** Returns whether a ring to another thread of this node is full. */
  readonly isCongested: () => boolean;
  /** Returns whether the full link to a node may take a further QoS 0 message. */
  readonly mayOverflow: (peer: number) => boolean;
}

/** The parts of an mqtt thread that a standalone node does not have. */
export class Cluster implements ClusterOutput {
  readonly remote: Remote;
  readonly egress: Egress;
  readonly ingress: Ingress;
  readonly stalls: Stalls;
  readonly willCheck: WillCheck;
  private readonly dispatcher: Dispatcher;

  /** Connects the dispatcher to the other nodes, and makes the router's cache depend on its lease. */
  constructor(
    dispatcher: Dispatcher,
    { remote, memory, isCongested, mayOverflow, monotonicMs }: ClusterOptions,
  ) {
    const { router, drops, clusterMs } = dispatcher;
    this.dispatcher = dispatcher;
    this.remote = remote;
    this.egress = new Egress(remote, router, drops, clusterMs, monotonicMs, mayOverflow);
    this.ingress = new Ingress(remote, dispatcher, memory, isCongested);
    this.stalls = new Stalls({ clusterMs, monotonicMs });
    this.willCheck = new WillCheck(router, drops);
    dispatcher.cluster = this;
    router.cacheLease.watch(monotonicMs);
  }

  tick(nowMs: number): void {
    this.egress.tick();
    this.stalls.tick(nowMs);
  }

  /** Sends the messages that have waited for a link, which has drained, was replaced or is gone. */
  onLinkDrained(peer: number): void {
    this.egress.onDrained(peer);
    this.dispatcher.shared.onLinkDrained(peer);
  }

  /** Forgets both directions of the link to a node that is lost. */
  lose(peer: number): void {
    this.egress.lose(peer);
    this.ingress.lose(peer);
  }
}
