/** A registrar that waits for the connections of a client id to end, with the id of its CLOSE message. */
export interface Closer {
  readonly host: number;
  readonly closeId: number;
}

interface Eviction {
  /** The number of kicks that have not been answered. */
  kicks: number;
  readonly closers: Closer[];
}

interface Kick {
  readonly key: string;
  readonly peer: number;
}

type OnEnded = (key: string, closers: readonly Closer[]) => void;

/** The kicked connections of this node, which must end before their client ids can be granted again. */
export class Evictions {
  private readonly byKey = new Map<string, Eviction>();
  private readonly kicks = new Map<number, Kick>();
  private readonly onEnded: OnEnded;

  /** `onEnded` is called once every kicked connection of a client id has ended. */
  constructor(onEnded: OnEnded) {
    this.onEnded = onEnded;
  }

  counts(): Readonly<Record<string, number>> {
    return { evictions: this.byKey.size, kicks: this.kicks.size };
  }

  has(key: string): boolean {
    return this.byKey.has(key);
  }

  /** Notes a connection that ends with the reply of its thread to `callId`. */
  add(key: string, peer: number, callId: number): void {
    const eviction = this.byKey.get(key);
    if (eviction === undefined) this.byKey.set(key, { kicks: 1, closers: [] });
    else eviction.kicks++;
    this.kicks.set(callId, { key, peer });
  }

  /** Lets a registrar wait for the kicked connections of a client id, which must have some. */
  addCloser(key: string, closer: Closer): void {
    this.byKey.get(key)!.closers.push(closer);
  }

  /** Handles the reply to a kick, and ignores the replies to other calls. */
  onReply(callId: number): void {
    const kick = this.kicks.get(callId);
    if (kick === undefined) return;
    this.kicks.delete(callId);
    const eviction = this.byKey.get(kick.key)!;
    if (--eviction.kicks > 0) return;
    this.byKey.delete(kick.key);
    this.onEnded(kick.key, eviction.closers);
  }

  peerLost(peer: number): void {
    for (const [callId, kick] of [...this.kicks]) if (kick.peer === peer) this.onReply(callId);
  }
}
