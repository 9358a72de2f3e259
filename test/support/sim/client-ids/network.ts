import type { World } from '../world.js';

/** The probabilities that a batch or a response is lost or delayed, and the longest delay. */
export interface NetworkFaults {
  readonly lost: number;
  readonly late: number;
  readonly lateMsMax: number;
}

export const NO_FAULTS: NetworkFaults = { lost: 0, late: 0, lateMsMax: 0 };

/** A sender is told after this time that no response came, as in session-dict/streams.ts. */
const DEADLINE_MS = 1_000;

/** A host that receives batches. */
export interface Receiver {
  receive(batch: Uint8Array): Uint8Array | undefined;
  /** Runs `call` now, or when the host thaws if it is frozen. */
  when(call: () => void): void;
}

/**
 * Delivers each batch at most once, and calls its sender back exactly once. A batch may arrive although its sender gets
 * no response.
 */
export class IdsNetwork {
  faults = NO_FAULTS;
  /** An extra delay for everything that a host sends, by host id. */
  readonly slowMs = new Map<number, number>();
  private readonly time: World;
  private readonly hosts = new Map<number, Receiver>();
  private readonly cuts = new Set<string>();

  constructor(time: World) {
    this.time = time;
  }

  add(id: number, host: Receiver): void {
    this.hosts.set(id, host);
  }

  remove(id: number): void {
    this.hosts.delete(id);
  }

  /** Cuts or restores the link in one direction. */
  cut(from: number, to: number, isCut: boolean): void {
    if (isCut) this.cuts.add(`${from} ${to}`);
    else this.cuts.delete(`${from} ${to}`);
  }

  heal(): void {
    this.cuts.clear();
  }

  sendBatch(
    from: number,
    to: number,
    batch: Uint8Array,
    done: (answer: Uint8Array | undefined) => void,
  ): void {
    let isClosed = false;
    const finish = (answer: Uint8Array | undefined) => {
      if (isClosed) return;
      isClosed = true;
      this.hosts.get(from)?.when(() => done(answer));
    };
    this.time.after(DEADLINE_MS, () => finish(undefined));
    this.deliver(from, to, () => {
      this.hosts.get(to)?.when(() => {
        const answer = this.hosts.get(to)?.receive(batch);
        this.deliver(to, from, () => finish(answer));
      });
    });
  }

  private deliver(from: number, to: number, arrive: () => void): void {
    const { random } = this.time;
    const { lost, late, lateMsMax } = this.faults;
    const isLate = random.chance(late);
    if (random.chance(lost)) return;
    const delayMs =
      (this.slowMs.get(from) ?? 0) + random.between(0.2, 2) + (isLate ? random.between(0, lateMsMax) : 0);
    this.time.after(delayMs, () => {
      if (!this.cuts.has(`${from} ${to}`)) arrive();
    });
  }
}
