import { fail } from '../underlay/checkers.js';
import { World } from '../world.js';
import { SimLinks } from './links.js';
import type { SimMatch } from './match-thread.js';
import type { Published, SimMqtt } from './mqtt-thread.js';
import { SimNode } from './node.js';
import { SimRanges } from './ranges.js';

/** A subscription whose client has received the SUBACK. */
export interface Subscribed {
  readonly node: SimNode;
  readonly mqtt: SimMqtt;
  readonly filter: string;
  readonly askedMs: number;
  readonly ackedMs: number;
  /** The nodes that the SUBACK had stopped waiting for. */
  readonly laggards: ReadonlySet<SimNode>;
  endedMs: number;
}

/** The time that two running, connected nodes need to learn all filters of each other. */
const SETTLED_MS = 5_000;
/** The longest wait of a SUBACK, less the tolerance for clocks and heartbeats. */
const LAGGING_MS = 4_600;
/** A SUBACK waits at most 5 s for any node. The rest allows for clock drift. */
const ACK_MS_MAX = 5_400;
/** A new match thread answers after at most 10 s, even if it still lacks filter sets. */
const STARTUP_MS = 10_400;
/** After a pause, a node waits at most this long for silent nodes, plus their delay. */
const CAUGHT_UP_MS = 2_200;
const JOIN_AGAIN_MS = 500;
const GOSSIP_MS_MAX = 400;
const LONG_FILTERS = 50;
/** A lookup within a node takes less than this. */
const HELD_MS = 20;

/**
 * A world of nodes whose clients subscribe and publish. It fails if a message misses a subscription, or waits for
 * another node.
 */
export class InterestWorld {
  readonly time: World;
  readonly links: SimLinks;
  /**
   * The number of filters of each mqtt thread that are long enough to split a node's set into many parts. A thread
   * starts with half of them and adds the rest gradually, so that the filters of the topics end up in all parts.
   */
  readonly longFilters: number;
  /** The ranges of stored sessions, if the nodes have stores. */
  readonly ranges: SimRanges | undefined;
  nodes: SimNode[] = [];
  readonly subscribed: Subscribed[] = [];
  checked = 0;
  excused = 0;
  longestAckMs = 0;
  /** The longest delay one way that any node has had. */
  slowestMs = 0;
  /** The longest time until a node learns of one that has joined. */
  noticeMsMax = GOSSIP_MS_MAX;
  /** True if new nodes get hash keys under which many filters have equal fingerprints. */
  hasWeakKeys = false;
  private lastId = 0;

  constructor(seed: number, longFilters = LONG_FILTERS, hasStores = false) {
    this.time = new World(seed);
    this.longFilters = longFilters;
    this.links = new SimLinks(this.time);
    this.ranges = hasStores ? new SimRanges(this) : undefined;
  }

  get live(): readonly SimNode[] {
    return this.nodes;
  }

  // -- nodes -------------------------------------------------------------------------------------------------

  /** Starts a node. It joins through an existing node, and the others learn of it gradually. */
  start(): SimNode {
    const node = new SimNode(this, ++this.lastId);
    this.note(node.label, 'starts');
    if (this.lastId === 1) {
      node.isJoined = true;
      node.tellHosts();
    }
    this.nodes = [...this.nodes, node];
    this.join(node);
    return node;
  }

  /** Asks random members of the cluster until one answers. */
  private join(node: SimNode): void {
    const seeds = this.nodes.filter(({ isJoined }) => isJoined);
    if (node.isJoined || node.isDead) return;
    this.time.after(JOIN_AGAIN_MS, () => this.join(node));
    if (seeds.length === 0) return;
    const seed = node.random.pick(seeds);
    this.time.after(20, () =>
      seed.main.run('link', () => {
        if (node.isJoined) return;
        node.isJoined = true;
        for (const other of [seed, ...seed.hosts]) node.learn(other);
        for (const other of this.nodes) {
          const delayMs = (max: number) => (other === seed ? 0 : node.random.between(1, max));
          this.time.after(delayMs(this.noticeMsMax), () => other.learn(node));
          this.time.after(delayMs(GOSSIP_MS_MAX), () => node.learn(other));
        }
      }),
    );
  }

  kill(node: SimNode): void {
    this.note(node.label, 'dies');
    node.kill();
    this.nodes = this.nodes.filter(other => other !== node);
    for (const other of this.nodes) this.time.after(node.random.between(800, 3000), () => other.forget(node));
  }

  // -- links -------------------------------------------------------------------------------------------------

  send(from: SimNode, match: SimMatch, peer: number, bytes: Uint8Array): boolean {
    return this.links.send(from, match, peer, bytes);
  }

  congested(from: SimNode, match: SimMatch, peer: number): boolean {
    return this.links.congested(from, match, peer);
  }

  listed(node: SimNode, match: SimMatch): void {
    this.links.listed(node, match);
  }

  matchReplaced(node: SimNode): void {
    this.links.replaced(
      node,
      this.nodes.filter(other => other !== node),
    );
  }

  cut(from: SimNode, to: SimNode, forMs: number): void {
    const { nowMs } = this.time;
    this.note(from.label, `cannot send to ${to.label} for ${forMs.toFixed(0)} ms`);
    // A cut that starts before the nodes have recovered from the previous one counts as its continuation.
    const former = this.links.cuts.find(
      cut => cut.from === from && cut.to === to && nowMs < cut.untilMs + SETTLED_MS,
    );
    this.links.cuts.push({ from, to, sinceMs: former?.sinceMs ?? nowMs, untilMs: nowMs + forMs });
  }

  note(who: string, what: string): void {
    this.time.trace.note('event', who, what);
  }

  // -- Checks ------------------------------------------------------------------------------------------------

  acked(subscribed: Subscribed): void {
    this.subscribed.push(subscribed);
    const { node, filter, askedMs, ackedMs } = subscribed;
    const waitedMs = ackedMs - askedMs;
    this.longestAckMs = Math.max(this.longestAckMs, waitedMs);
    if (waitedMs > ACK_MS_MAX && node.disturbedMs < askedMs)
      fail(`a SUBACK for ${filter} takes ${waitedMs.toFixed(0)} ms, and ${node.label} did not pause`);
  }

  /**
   * Returns the nodes that a SUBACK sent now need not have waited for, because they have lagged for 5 s. A paused node
   * stays silent until its first frame has crossed the link.
   */
  laggards(askedMs: number): ReadonlySet<SimNode> {
    const { nowMs } = this.time;
    const hasLagged = ({ match }: SimNode) =>
      match.thread.pauses.some(
        ({ sinceMs, untilMs }) =>
          Math.min(nowMs, untilMs + this.slowestMs) > sinceMs + LAGGING_MS &&
          untilMs + 2 * this.slowestMs > askedMs,
      );
    return new Set(this.nodes.filter(node => nowMs - askedMs > LAGGING_MS || hasLagged(node)));
  }

  /** Returns the nodes that a barrier of `from`, which ends now, need not have reached: they lag or are cut off. */
  unreached(from: SimNode, askedMs: number): ReadonlySet<SimNode> {
    const nodes = new Set(this.laggards(askedMs));
    for (const cut of this.links.cuts) {
      if (cut.untilMs + SETTLED_MS < askedMs) continue;
      if (cut.from === from) nodes.add(cut.to);
      if (cut.to === from) nodes.add(cut.from);
    }
    nodes.delete(from);
    return nodes;
  }

  ended(subscribed: Subscribed): void {
    subscribed.endedMs = this.time.nowMs;
    this.subscribed.splice(this.subscribed.indexOf(subscribed), 1);
  }

  /** Checks the receivers that `node` has chosen for a message of one of its clients. */
  dispatched(
    node: SimNode,
    mqtt: SimMqtt,
    published: Published,
    hosts: ReadonlySet<number>,
    shards: ReadonlySet<number>,
  ): void {
    this.checkHeld(node, published);
    for (const subscribed of this.subscribed) {
      if (subscribed.filter !== published.topic || subscribed.ackedMs >= published.sentMs) continue;
      if (subscribed.endedMs <= this.time.nowMs || subscribed.mqtt.thread.isDead) continue;
      this.checked++;
      const to = subscribed.node;
      const reaches = to === node ? shards.has(subscribed.mqtt.peer - 1) : hosts.has(node.numberOf(to) ?? -1);
      if (reaches) continue;
      if (to !== node && this.isExcused(node, subscribed)) this.excused++;
      else this.failMiss(mqtt, published, subscribed);
    }
  }

  private failMiss(
    mqtt: SimMqtt,
    { topic, sentMs }: Published,
    { mqtt: to, ackedMs, askedMs }: Subscribed,
  ): never {
    const ms = (at: number) => (at / 1000).toFixed(4);
    const asked = `asked for at ${ms(askedMs)} s and confirmed at ${ms(ackedMs)} s`;
    fail(
      `${to.thread.label} subscribed to ${topic}, ${asked}; a message sent to ${mqtt.thread.label} at ${ms(sentMs)} s misses it`,
    );
  }

  /**
   * A miss is allowed if the subscription is newer than a cut between the two nodes, or if the publisher's node lagged
   * for over 5 s.
   */
  private isExcused(node: SimNode, { node: to, ackedMs, laggards }: Subscribed): boolean {
    const { nowMs } = this.time;
    const disturbedMs = Math.max(node.disturbedMs, to.disturbedMs);
    const isSettled = (sinceMs: number) => nowMs >= Math.max(sinceMs, disturbedMs) + SETTLED_MS;
    if (laggards.has(node) && !isSettled(ackedMs)) return true;
    return this.links.cuts.some(
      cut =>
        ((cut.from === node && cut.to === to) || (cut.from === to && cut.to === node)) &&
        cut.sinceMs <= ackedMs &&
        !isSettled(cut.untilMs),
    );
  }

  /** Checks that no message waits because another node is slow or gone. */
  private checkHeld(node: SimNode, { readMs, topic }: Published): void {
    const heldMs = this.time.nowMs - readMs;
    if (heldMs < HELD_MS) return;
    const { cuts } = this.links;
    const isCut = cuts.some(({ from, untilMs }) => from === node && untilMs > node.disturbedMs);
    // A match thread that began during the pause may not have sent a frame yet, and then gets the full time to answer.
    const pausedMs = node.match.thread.pauses.at(-1)?.sinceMs ?? Infinity;
    const hasNewPeer = this.nodes.some(other => other !== node && other.beganMs > pausedMs);
    const waitMs = isCut || hasNewPeer ? SETTLED_MS + HELD_MS : CAUGHT_UP_MS + 4 * this.slowestMs;
    let startedUpMs = node.beganMs + STARTUP_MS;
    for (const { sinceMs, untilMs } of node.match.thread.pauses) startedUpMs += untilMs - sinceMs;
    if (this.time.nowMs < Math.max(node.disturbedMs + waitMs, startedUpMs)) return;
    fail(`${node.label} holds a message to ${topic} for ${heldMs.toFixed(0)} ms, and did not pause itself`);
  }
}
