import type { Entry } from '../../../../src/storage/kv/raft/ready.js';
import { mix } from './registers.js';

const KEPT = 64;

interface Session {
  /** Sequence numbers up to this one are rejected, because they may have been applied already. */
  floor: number;
  /** The applied sequence numbers above the floor, in order. */
  readonly applied: number[];
}

/** Records which operations of each session have been applied. */
export class Sessions {
  hash = 0;
  readonly #sessions = new Map<number, Session>();

  constructor(from?: Sessions) {
    if (from === undefined) return;
    this.hash = from.hash;
    for (const [id, { floor, applied }] of from.#sessions)
      this.#sessions.set(id, { floor, applied: [...applied] });
  }

  has(id: number, sequence: number): boolean {
    const session = this.#sessions.get(id);
    return session !== undefined && (sequence <= session.floor || session.applied.includes(sequence));
  }

  /** Records an entry. Returns false if it was applied before, or is too old to tell. */
  apply({ session: id, sequence }: Entry): boolean {
    if (id === 0) return true;
    if (this.has(id, sequence)) return false;
    const session = this.#sessions.get(id) ?? { floor: 0, applied: [] };
    session.applied.push(sequence);
    if (session.applied.length > KEPT) session.floor = Math.max(session.floor, session.applied.shift()!);
    this.#sessions.set(id, session);
    this.hash ^= mix(id, sequence);
    return true;
  }
}
