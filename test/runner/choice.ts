/** Chooses the slow test files that are worth running for a change. */
import type { SeededRandom } from '../sim/random.js';
import type { LongFile } from './long-files.js';
import { git } from './results.js';

/** A change of the test file itself counts as much as this many changed folders. */
const OWN_CHANGE_WEIGHT = 4;

/** Returns the paths that differ between a commit and the working tree. */
export function changedSince(commit: string): string[] {
  return git('diff', '--name-only', commit).split('\n');
}

/**
 * Returns files that together take at most `seconds`. Files that cover changed paths are drawn first, each with a weight by the number
 * of its changed folders, so that successive commits play different ones. Other files fill the remaining time.
 */
export function chooseFiles(
  files: Readonly<Record<string, LongFile>>,
  changed: readonly string[],
  seconds: number,
  random: SeededRandom,
): string[] {
  const drawn = Object.entries(files).map(([path, file]) => {
    const folders = file.covers.filter(folder => changed.some(one => one.startsWith(`${folder}/`)));
    const weight = folders.length + (changed.includes(path) ? OWN_CHANGE_WEIGHT : 0);
    // The order by u^(1/weight) is a weighted draw without replacement.
    const rank = weight === 0 ? -random.fraction() : random.fraction() ** (1 / weight);
    return { path, rank, seconds: file.seconds };
  });
  const chosen: string[] = [];
  let secondsLeft = seconds;
  for (const file of drawn.toSorted((one, other) => other.rank - one.rank)) {
    if (file.seconds > secondsLeft) continue;
    secondsLeft -= file.seconds;
    chosen.push(file.path);
  }
  return chosen;
}
