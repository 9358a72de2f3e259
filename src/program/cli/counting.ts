import { counted } from '../../common/clients/words.js';
import { complain } from './report.js';
import { PROGRESS_INTERVAL_MS } from './state/progress.js';

/**
 * Runs work that grows with the data, and prints its count every few seconds, as in "deleted 9000 dead letters so far". If the
 * work fails, it prints how far it has come.
 */
export async function withCount<Result>(
  verb: string,
  noun: string,
  work: (onCount: (count: number) => void) => Promise<Result>,
): Promise<Result> {
  let count = 0;
  const timer = setInterval(() => complain(`${verb} ${counted(count, noun)} so far`), PROGRESS_INTERVAL_MS);
  try {
    return await work(latest => {
      count = latest;
    });
  } catch (error) {
    if (count > 0)
      complain(
        `${verb} at least ${counted(count, noun)} before this failure; run the command again for the rest`,
      );
    throw error;
  } finally {
    clearInterval(timer);
  }
}
