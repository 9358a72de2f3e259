/** The endings of client ids for generated fleets. */
import type { randomFor } from '../../../../seed.js';

export type Random = ReturnType<typeof randomFor>;

const BASE_62 = '0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ';

export const drawn = (random: Random, base: number, length: number) =>
  Array.from({ length }, () => BASE_62[random.below(base)]).join('');

/** The tails of real client libraries and of common example code. */
export const TAILS: ((random: Random) => string)[] = [
  random => drawn(random, 16, 8),
  random => random.below(2 ** 28).toString(16),
  random => drawn(random, 36, 4) + drawn(random, 10, 1) + drawn(random, 36, 4),
  random => drawn(random, 62, 18),
  random => String(random.u32()),
  random => [8, 4, 4, 4, 12].map(length => drawn(random, 16, length)).join('-'),
];
