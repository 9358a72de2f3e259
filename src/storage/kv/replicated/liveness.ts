import type { Replica } from './replica.js';

interface Peer {
  heardMs: number;
  /** The start count that the store last reported. */
  starts: number;
  isSilent: boolean;
}

export interface LivenessTiming {
  readonly heartbeatMs: number;
  /** A store that sends nothing for this long is considered down. */
  readonly silenceMs: number;
}

/**
 * Tracks which stores are up, once for all Raft groups that two stores share. Every peer is sent a frame each
 * `heartbeatMs`. Quiescent groups have no other sign of their leader, so they are woken when the
 * leader's store falls silent or restarts.
 */
export class Liveness {
  private readonly timing: LivenessTiming;
  private readonly peers = new Map<number, Peer>();
  private sentMs = Number.NEGATIVE_INFINITY;
  private tickedMs = Number.POSITIVE_INFINITY;
  private wasLate = false;

  constructor(timing: LivenessTiming) {
    this.timing = timing;
  }

  /** Records the arrival of a frame, and returns one of {@link PEER_CHANGE}. */
  heard(store: number, starts: number, nowMs: number): number {
    const peer = this.peers.get(store);
    if (peer === undefined) return PEER_CHANGE.NONE;
    const hasRestarted = peer.starts !== 0 && peer.starts !== starts;
    const wasSilent = peer.isSilent;
    peer.heardMs = nowMs;
    peer.starts = starts;
    peer.isSilent = false;
    return hasRestarted ? PEER_CHANGE.RESTARTED : wasSilent ? PEER_CHANGE.BACK : PEER_CHANGE.NONE;
  }

  /**
   * Detects that this thread has stalled. If the time since the previous tick is so long that peers' frames may still
   * be unread, that time is returned and not counted as their silence. Otherwise the result is 0. It is also 0 for
   * every second late tick, so that a thread that is always late still detects dead peers.
   */
  stalledMs(nowMs: number): number {
    const tookMs = nowMs - this.tickedMs;
    this.tickedMs = nowMs;
    this.wasLate = !this.wasLate && tookMs >= this.timing.silenceMs / 2;
    if (!this.wasLate) return 0;
    for (const peer of this.peers.values()) peer.heardMs = Math.min(nowMs, peer.heardMs + tookMs);
    return tookMs;
  }

  /** Calls `heartbeat` when due for the `stores` that share a range with this one, and returns newly silent ones. */
  tick(stores: ReadonlySet<number>, nowMs: number, heartbeat: (store: number) => void): number[] {
    const silent: number[] = [];
    for (const store of this.peers.keys()) if (!stores.has(store)) this.peers.delete(store);
    for (const store of stores) {
      const peer = this.peers.get(store);
      if (peer === undefined) this.peers.set(store, { heardMs: nowMs, starts: 0, isSilent: false });
      else if (!peer.isSilent && nowMs - peer.heardMs >= this.timing.silenceMs) {
        peer.isSilent = true;
        silent.push(store);
      }
    }
    if (nowMs - this.sentMs >= this.timing.heartbeatMs) {
      this.sentMs = nowMs;
      for (const store of stores) heartbeat(store);
    }
    return silent;
  }
}

/** A frame can show that its sender is back after a silence, or has restarted. */
export const PEER_CHANGE = { NONE: 0, BACK: 1, RESTARTED: 2 } as const;

/** Returns the stores that share a range with the store `own`. */
export function peerStores(own: number, replicas: Iterable<Replica>): Set<number> {
  const stores = new Set<number>();
  for (const { descriptor } of replicas)
    for (const { store } of descriptor?.members ?? []) if (store !== own) stores.add(store);
  return stores;
}

/**
 * Tells a replica that a store has become reachable or unreachable. It returns true if this may have woken the replica.
 */
export function reportReachability(
  { raft, isLeader, descriptor, leaderStore }: Replica,
  store: number,
  isReachable: boolean,
): boolean {
  if (isLeader) {
    const member = descriptor?.members.find(other => other.store === store);
    if (member === undefined) return false;
    if (isReachable) raft.reachable(member.replica);
    else raft.unreachable(member.replica);
    return true;
  }
  if (isReachable || leaderStore !== store || !raft.isQuiescent) return false;
  raft.unreachable(raft.leader);
  return true;
}
