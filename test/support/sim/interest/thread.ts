import type { SeededRandom } from '../random.js';
import type { World } from '../world.js';

/** A source of work. Each source keeps its own order, but a thread reads the sources in any order. */
export type SourceName = 'ring' | 'store ring' | 'link' | 'socket' | 'port';

/**
 * A thread of a simulated node, which pauses alone or with its node. Work waits during a pause. When the thread
 * resumes, each timer fires once, and then the sources are drained one after the other in random order.
 */
export class SimThread {
  readonly label: string;
  isDead = false;
  /** The intervals of the world's time in which the thread was paused. */
  readonly pauses: { readonly sinceMs: number; untilMs: number }[] = [];
  private readonly world: World;
  private readonly random: SeededRandom;
  private readonly clock: { readonly rate: number; readonly offsetMs: number };
  private readonly waiting = new Map<SourceName, (() => void)[]>();

  constructor(world: World, random: SeededRandom, label: string, clock: SimThread['clock']) {
    this.world = world;
    this.random = random;
    this.label = label;
    this.clock = clock;
  }

  nowMs = () => this.clock.offsetMs + this.world.nowMs * this.clock.rate;

  get isPaused(): boolean {
    return this.world.nowMs < (this.pauses.at(-1)?.untilMs ?? 0);
  }

  run(source: SourceName, work: () => void): void {
    if (this.isDead) return;
    // Work may still wait at the moment at which a pause ends, and later work must not overtake it.
    const waiting = this.waiting.get(source);
    if (waiting !== undefined) waiting.push(work);
    else if (this.isPaused) this.waiting.set(source, [work]);
    else work();
  }

  every(intervalMs: number, work: () => void): void {
    let isDue = false;
    const ring = () => {
      if (this.isDead) return;
      if (!this.isPaused) {
        isDue = false;
        work();
      } else if (!isDue) {
        isDue = true;
        this.timers.push(() => {
          isDue = false;
          work();
        });
      }
      this.world.after(intervalMs / this.clock.rate, ring);
    };
    this.world.after(this.random.between(0, intervalMs), ring);
  }

  private timers: (() => void)[] = [];

  pause(forMs: number): void {
    if (this.isDead) return;
    const untilMs = this.world.nowMs + forMs;
    const last = this.pauses.at(-1);
    if (last === undefined || !this.isPaused) this.pauses.push({ sinceMs: this.world.nowMs, untilMs });
    else if (untilMs > last.untilMs) last.untilMs = untilMs;
    else return;
    this.world.trace.note('event', this.label, `pauses for ${forMs.toFixed(0)} ms`);
    this.world.after(forMs, () => this.resume());
  }

  private resume(): void {
    if (this.isDead || this.isPaused) return;
    for (const work of this.timers.splice(0)) work();
    for (const source of this.random.sample([...this.waiting.keys()], this.waiting.size)) {
      const works = this.waiting.get(source)!;
      this.waiting.delete(source);
      for (const work of works) if (!this.isDead) work();
    }
  }
}
