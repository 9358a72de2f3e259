/** Parsers for the options of `npm run test:release`, `npm run fuzz` and `npm run sim`. */
import { InvalidArgumentError } from 'commander';

export function whole(min: number, max: number): (text: string) => number {
  return text => {
    const value = Number(text);
    if (Number.isInteger(value) && value >= min && value <= max) return value;
    throw new InvalidArgumentError(`expected a whole number from ${min} to ${max}.`);
  };
}

/** Converts `90s`, `45m` or `8h` to milliseconds. */
export function duration(text: string): number {
  const [, count, unit] = /^([1-9]\d{0,5})([smh])$/.exec(text) ?? [];
  if (count === undefined)
    throw new InvalidArgumentError('expected seconds, minutes or hours: 90s, 45m, 8h.');
  return Number(count) * { s: 1000, m: 60_000, h: 3_600_000 }[unit as 's' | 'm' | 'h'];
}

export interface Shard {
  /** The first shard has the index 0. */
  readonly index: number;
  readonly count: number;
}

/** Parses "2/8" as the second of eight shards. */
export function shard(text: string): Shard {
  const [, number = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(text)?.map(Number) ?? [];
  if (number < 1 || number > count)
    throw new InvalidArgumentError('expected a part such as 2/8, the second of eight.');
  return { index: number - 1, count };
}
