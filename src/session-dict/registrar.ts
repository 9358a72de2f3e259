import type { Origin } from './mail.js';
import { NOTE, type Note } from './notes.js';

/** A connection. */
interface Place {
  readonly origin: Origin;
  readonly claim: number;
  readonly sinceMs: number;
}

/** What is known of one client id. */
class Kept {
  holder: Origin | null = null;
  claim = 0;
  sinceMs = 0;
  /** The holder has not been told GRANTED. */
  waits = false;
  /** CLOSEs without an answer. */
  closing = 0;
}

interface Close {
  readonly key: string;
  readonly kept: Kept;
  readonly origin: Origin;
  readonly claim: number;
}

/**
 * The client ids that this host keeps: for each the host that has its connection. The youngest stays; all others are told to
 * end, and the youngest is granted when they have. Which ids come here is the holders' business, so nothing here knows the view.
 */
export class Registrar {
  private readonly entries = new Map<string, Kept>();
  private readonly closes = new Map<number, Close>();
  private readonly say: (host: number, note: Note) => void;
  private lastClose = 0;
  private round: Iterator<[string, Kept]> | undefined;

  /** `say` tells a host, this one too, about its own connections. */
  constructor(say: (host: number, note: Note) => void) {
    this.say = say;
  }

  counts(): Readonly<Record<string, number>> {
    return { kept: this.entries.size, closes: this.closes.size };
  }

  /** Notes of holders: CLAIM, KEEP, LEFT. */
  onTold(origin: Origin, { kind, key, claim, more }: Note): void {
    const known = this.entries.get(key);
    if (kind === NOTE.LEFT && known === undefined) return;
    const kept = known ?? new Kept();
    if (known === undefined) this.entries.set(key, kept);
    if (kind <= NOTE.KEEP) this.claim(key, kept, { origin, claim, sinceMs: more }, kind === NOTE.CLAIM);
    else if (kept.holder === origin && kept.claim <= claim) {
      kept.holder = null;
      kept.waits = false;
    }
    this.settle(key, kept);
  }

  private claim(key: string, kept: Kept, place: Place, isNew: boolean): void {
    const { origin, claim, sinceMs } = place;
    const holder = holderOf(kept);
    if (holder !== null && holder !== origin) {
      if (sinceMs < kept.sinceMs) {
        this.close(key, kept, place);
        return;
      }
      this.close(key, kept, { origin: holder, claim: kept.claim, sinceMs: 0 });
    }
    kept.holder = origin;
    kept.claim = claim;
    kept.sinceMs = sinceMs;
    kept.waits = isNew;
  }

  private close(key: string, kept: Kept, { origin, claim }: Place): void {
    if (origin.isOver) return;
    const number = ++this.lastClose;
    kept.closing++;
    this.closes.set(number, { key, kept, origin, claim });
    this.say(origin.host, { kind: NOTE.CLOSE, key, claim, more: number });
  }

  /** The answer to a CLOSE. */
  onClosed(number: number): void {
    const close = this.closes.get(number);
    if (close === undefined) return;
    const { key, kept, origin, claim } = close;
    this.closes.delete(number);
    kept.closing--;
    if (kept.holder === origin && kept.claim <= claim) kept.holder = null;
    this.settle(key, kept);
  }

  private settle(key: string, kept: Kept): void {
    if (kept.closing > 0) return;
    const holder = holderOf(kept);
    if (holder === null) {
      kept.holder = null;
      this.entries.delete(key);
    } else if (kept.waits) {
      kept.waits = false;
      this.say(holder.host, { kind: NOTE.GRANTED, key: '', claim: kept.claim, more: 0 });
    }
  }

  /** All that it had told is void: nobody waits for it. */
  originOver(origin: Origin): void {
    for (const [number, close] of this.closes) if (close.origin === origin) this.onClosed(number);
    this.round = undefined;
  }

  /** What was told to a host may be lost. */
  repeat(host: number): void {
    for (const [more, { key, origin, claim }] of this.closes)
      if (origin.host === host) this.say(host, { kind: NOTE.CLOSE, key, claim, more });
  }

  /** Looks through `count` entries for what is void; true at the end of a round. */
  sweep(count: number): boolean {
    this.round ??= this.entries.entries();
    for (let left = count; left > 0; left--) {
      const { done, value } = this.round.next();
      if (done === true) {
        this.round = undefined;
        return true;
      }
      const [key, kept] = value;
      this.settle(key, kept);
    }
    return false;
  }
}

function holderOf({ holder }: Kept): Origin | null {
  return holder?.isOver === false ? holder : null;
}
