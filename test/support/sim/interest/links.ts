import type { SeededRandom } from '../random.js';
import type { World } from '../world.js';
import type { SimMatch } from './match-thread.js';
import { peerOf, type SimNode } from './node.js';

/** A cut holds back all frames from `from` to `to`. Connections are restored up to `RETRY_MS` after it ends. */
export interface Cut {
  readonly from: SimNode;
  readonly to: SimNode;
  readonly sinceMs: number;
  readonly untilMs: number;
}

const RETRY_MS = 500;
/** A link is congested once this many frames are unread. A paused thread reads none. */
const FRAMES_MAX = 60;

/** One direction of a link between two match threads. It keeps order and loses nothing while both threads run. */
class Way {
  lastMs = 0;
  underWay = 0;
  isCongested = false;
}

interface Early {
  readonly from: SimNode;
  readonly match: SimMatch;
  readonly deliver: () => void;
}

/** The links between the match threads of all nodes, with the guarantees that the link set gives. */
export class SimLinks {
  readonly cuts: Cut[] = [];
  private readonly world: World;
  private readonly random: SeededRandom;
  private readonly ways = new Map<SimMatch, Map<SimMatch, Way>>();
  /** For each receiver, the frames from nodes that it does not know yet. */
  private readonly early = new Map<SimMatch, Early[]>();
  /** For each match thread, the thread that it believes to be at the other end of each link. */
  private readonly ends = new Map<SimMatch, Map<SimNode, SimMatch>>();

  constructor(world: World) {
    this.world = world;
    this.random = world.random.fork('links');
  }

  private way(from: SimMatch, to: SimMatch): Way {
    let ways = this.ways.get(from);
    if (ways === undefined) this.ways.set(from, (ways = new Map()));
    let way = ways.get(to);
    if (way === undefined) ways.set(to, (way = new Way()));
    return way;
  }

  private endOf(match: SimMatch, node: SimNode): SimMatch {
    let ends = this.ends.get(match);
    if (ends === undefined) this.ends.set(match, (ends = new Map()));
    let end = ends.get(node);
    if (end === undefined) ends.set(node, (end = node.match));
    return end;
  }

  /** Returns the arrival time of a frame that is sent now, which is after all earlier frames. */
  private arrivalMs(from: SimNode, to: SimNode, way: Way): number {
    const { nowMs } = this.world;
    let startMs = nowMs;
    for (const cut of this.cuts)
      if (cut.from === from && cut.to === to && nowMs >= cut.sinceMs && nowMs < cut.untilMs)
        startMs = Math.max(startMs, cut.untilMs + this.random.between(0, RETRY_MS));
    const delayMs = 0.1 + this.random.fraction() ** 3 * 8 + from.lagMs + to.lagMs;
    way.lastMs = Math.max(startMs + delayMs, way.lastMs);
    return way.lastMs;
  }

  send(from: SimNode, match: SimMatch, peer: number, bytes: Uint8Array): boolean {
    const to = from.hostOf(peer - peerOf(0));
    if (to === undefined || to.isDead) return to !== undefined;
    const end = this.endOf(match, to);
    const frame = Buffer.from(bytes);
    this.carry(from, match, to, end, () => {
      const number = to.numberOf(from);
      if (number !== undefined) end.service.interest!.onFrame(peerOf(number), frame, 0, frame.length);
      if (to.store !== undefined) end.schedule();
    });
    return true;
  }

  private carry(from: SimNode, match: SimMatch, to: SimNode, end: SimMatch, deliver: () => void): void {
    const way = this.way(match, end);
    if (++way.underWay >= FRAMES_MAX) way.isCongested = true;
    this.world.after(this.arrivalMs(from, to, way) - this.world.nowMs, () =>
      end.thread.run('link', () => {
        this.receive({ from, match, deliver }, to, end);
        way.underWay--;
        if (!way.isCongested || way.underWay > FRAMES_MAX / 2) return;
        way.isCongested = false;
        const number = from.numberOf(to);
        if (number !== undefined)
          match.thread.run('link', () => match.service.interest!.drained(peerOf(number)));
      }),
    );
  }

  /** A frame from an unknown node waits until the receiver has learned of that node. */
  private receive(early: Early, to: SimNode, end: SimMatch): void {
    const { from, match, deliver } = early;
    const number = to.numberOf(from);
    const isKnown = number !== undefined && end.service.interest!.streams.has(peerOf(number));
    if (!isKnown) {
      const waiting = this.early.get(end);
      if (waiting === undefined) this.early.set(end, [early]);
      else waiting.push(early);
    } else if (this.endOf(end, from) === match) deliver();
  }

  congested(from: SimNode, match: SimMatch, peer: number): boolean {
    const to = from.hostOf(peer - peerOf(0));
    return to !== undefined && this.way(match, this.endOf(match, to)).isCongested;
  }

  /** Retries the waiting frames after a match thread has received a new list of hosts. */
  listed(node: SimNode, match: SimMatch): void {
    const waiting = this.early.get(match);
    if (waiting === undefined) return;
    this.early.delete(match);
    for (const early of waiting) this.receive(early, node, match);
  }

  /** Makes each other node discover a node's new match thread when its connections are restored. */
  replaced(node: SimNode, others: readonly SimNode[]): void {
    const successor = node.match;
    for (const other of others) {
      const { match } = other;
      this.carry(node, successor, other, match, () => undefined);
      const reset = () =>
        match.thread.run('link', () => {
          const number = other.numberOf(node);
          // A thread that died during a cut never connects, even if its successor does.
          if (number === undefined || other.match !== match || successor.thread.isDead) return;
          this.ends.get(match)?.set(node, successor);
          match.service.interest!.reset(peerOf(number));
        });
      const connectedMs = this.way(successor, match).lastMs - this.world.nowMs;
      this.world.after(connectedMs, reset);
      // Each side has opened a connection, and each connection discovers the new thread separately.
      this.world.after(connectedMs + this.random.between(0, RETRY_MS), reset);
    }
  }
}
