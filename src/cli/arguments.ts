import { InvalidArgumentError } from 'commander';
import { ShoalError } from '../base/errors.js';
import { EXAMPLES, parseAmount, unitOf } from '../base/units.js';

/** Parses the arguments and the standard input of commands. */

/**
 * Parses a non-negative integer.
 *
 * @throws InvalidArgumentError.
 */
export function wholeNumber(words: string): number {
  if (!/^\d{1,15}$/.test(words)) throw new InvalidArgumentError('It takes a whole number.');
  return Number(words);
}

/**
 * Parses a number of bytes, which may have a unit.
 *
 * @throws InvalidArgumentError.
 */
export function byteCount(words: string): number {
  const bytes = parseAmount(words, 'bytes');
  if (bytes !== undefined && Number.isSafeInteger(bytes)) return bytes;
  throw new InvalidArgumentError(`It takes a whole number, or ${EXAMPLES.bytes}.`);
}

const UNIT_SECONDS: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3_600, d: 86_400 };

/**
 * Parses a duration such as `15m` into seconds.
 *
 * @throws InvalidArgumentError.
 */
export function durationSeconds(words: string): number {
  const [, amount, unit] = /^([1-9]\d{0,8})([smhd])$/.exec(words) ?? [];
  if (unit === undefined) throw new InvalidArgumentError('It takes a number with s, m, h or d, such as 15m.');
  return Number(amount) * UNIT_SECONDS[unit]!;
}

/**
 * Adds one argument such as `voters=5` to the rules parsed so far.
 *
 * @throws InvalidArgumentError.
 */
export function addRule(entry: string, rules: Readonly<Record<string, number>> = {}): Record<string, number> {
  const [, name = '', digits, suffix] = /^([A-Za-z]+)=(-?\d+(?:\.\d+)?)([A-Za-z]*)$/.exec(entry) ?? [];
  const value = suffix ? parseAmount(digits + suffix, unitOf(name)) : Number(digits);
  if (name === '' || value === undefined)
    throw new InvalidArgumentError('It takes RULE=NUMBER; "shoalmq kv rules" lists them.');
  if (Object.hasOwn(rules, name)) throw new InvalidArgumentError('That rule is named twice.');
  return { ...rules, [name]: value };
}

/**
 * Reads a whole stream, byte for byte.
 *
 * @throws ShoalError SHOAL_ADMIN_REFUSED if it is longer than `bytesMax`.
 */
export async function readAll(input: AsyncIterable<Uint8Array>, bytesMax: number): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of input) {
    size += chunk.length;
    if (size > bytesMax)
      throw new ShoalError('SHOAL_ADMIN_REFUSED', `standard input has more than ${bytesMax} bytes`, {
        remedy: 'Use a smaller value.',
      });
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}
