import type { World } from '../world.js';

/** What can go wrong between two hosts. Probabilities of a batch or an answer; milliseconds. */
export interface NetworkFaults {
  readonly lost: number;
  readonly late: number;
  readonly lateMsMax: number;
}

export const NO_FAULTS: NetworkFaults = { lost: 0, late: 0, lateMsMax: 0 };

/** As the caller's deadline: then it hears that there was no answer. */
const DEADLINE_MS = 1_000;

/** Who receives batches; null when nobody lives there. */
export interface Receiver {
  receive(batch: Uint8Array): Uint8Array | undefined;
  /** Calls as soon as the host runs: a frozen one takes what has come when it thaws. */
  when(call: () => void): void;
}

/** Calls between hosts: each brought at most once, answered once, and not always the one where it was the other. */
export class IdsNetwork {
  faults = NO_FAULTS;
  /** What a host sends takes so much longer. */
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

  /** One way. */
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
