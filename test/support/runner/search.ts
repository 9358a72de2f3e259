/** Decides which job of a search runs next, and with which seed. */
import { SeededRandom } from '../sim/random.js';

export interface Job {
  /** Jobs of one kind share one part of the time. */
  readonly kind: string;
  readonly name: string;
  /** Returns the line of the shell that plays the job, and thus also replays it. */
  readonly command: (seed: number) => string;
}

export interface SearchOptions {
  readonly seed: number;
  /** The number of jobs that run at once. */
  readonly jobs: number;
  /** No job starts after this time. Without it, each job runs once. */
  readonly forMs: number | undefined;
  /** The parts of the time that each kind gets. The default is 1. */
  readonly shares?: Readonly<Record<string, number>>;
  readonly nowMs: () => number;
}

/** A job counts its own seeds up from the one that it gets, so the seeds of two rounds lie this far apart. */
const SEEDS_PER_ROUND = 1000;

/**
 * Plays the jobs of each kind in rounds, in an order that the seed decides. The next job is of the kind that has had the
 * least time for its share, so that a few slow jobs do not crowd out many quick ones.
 */
export async function search(
  all: readonly Job[],
  { seed, jobs, forMs, shares, nowMs }: SearchOptions,
  play: (job: Job, seed: number) => Promise<void>,
): Promise<void> {
  const startMs = nowMs();
  const shuffled = new SeededRandom(seed).sample(all, all.length);
  const queues = [...new Set(all.map(({ kind }) => kind))].map(kind => ({
    list: shuffled.filter(job => job.kind === kind),
    share: shares?.[kind] ?? 1,
    started: 0,
    running: 0,
    spentMs: 0,
  }));
  const work = async (): Promise<void> => {
    for (;;) {
      const [queue] = queues
        .filter(({ list, started }) =>
          forMs === undefined ? started < list.length : nowMs() - startMs < forMs,
        )
        .sort((one, other) => one.running - other.running || one.spentMs - other.spentMs);
      if (queue === undefined) return;
      const [at, begunMs] = [queue.started++, nowMs()];
      const round = Math.floor(at / queue.list.length);
      queue.running++;
      await play(queue.list[at % queue.list.length]!, seed + round * SEEDS_PER_ROUND);
      queue.running--;
      queue.spentMs += (nowMs() - begunMs) / queue.share;
    }
  };
  await Promise.all(Array.from({ length: jobs }, work));
}
