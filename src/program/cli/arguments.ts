import { InvalidArgumentError } from 'commander';
import { EXAMPLES, parseAmount, type Unit, unitOf } from '../../common/base/units.js';
import { refused } from './report.js';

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

/** Returns a parser of an amount as the configuration takes it. The parser throws InvalidArgumentError. */
function amountOf(unit: Unit): (words: string) => number {
  return words => {
    const amount = parseAmount(words, unit);
    if (amount !== undefined && Number.isSafeInteger(amount)) return amount;
    throw new InvalidArgumentError(`It takes a whole number of ${unit}, or ${EXAMPLES[unit]}.`);
  };
}

export const byteCount = amountOf('bytes');
export const secondCount = amountOf('seconds');
export const millisecondCount = amountOf('milliseconds');

/**
 * Parses a duration such as `15min` into seconds. It needs a unit, because the name of its option states none.
 *
 * @throws InvalidArgumentError.
 */
export function durationSeconds(words: string): number {
  const seconds = /[a-z]/i.test(words) ? parseAmount(words, 'seconds') : undefined;
  if (seconds && Number.isSafeInteger(seconds)) return seconds;
  throw new InvalidArgumentError(`It takes ${EXAMPLES.seconds}, in whole seconds above 0.`);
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
      throw refused(`standard input has more than ${bytesMax} bytes`, 'Use a smaller value.');
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}
