/** Numbers in forms. The name of a field states its unit, as the name of a configuration key does. */
import { amountText, EXAMPLES, parseAmount, unitOf } from '../../../common/base/units.js';
import { FieldError } from './field-errors.js';

interface Range {
  readonly min?: number | undefined;
  readonly max?: number | undefined;
}

export function shownAmount(name: string, value: number): string {
  const text = amountText(value, unitOf(name));
  return unitOf(name) === 'count' ? text : text.replaceAll(',', '');
}

/** @throws FieldError unless the text has exactly one meaning, which is within the range. */
export function amountIn(
  name: string,
  text: string,
  { min = 0, max = Number.MAX_SAFE_INTEGER }: Range = {},
): number {
  const unit = unitOf(name);
  const value = parseAmount(text, unit);
  const refuse = (message: string) => new FieldError(name, message);
  // Many countries mean 1.5 MB by 1,500 MB.
  if (unit !== 'count' && /,.*[a-z]/i.test(text))
    throw refuse('write it without a comma, and a fraction with a point, as in 1.5');
  if (value === undefined) throw refuse(`it takes ${EXAMPLES[unit]}`);
  // Beside a default of "30 s", nobody means 60 ms by 60.
  if (unit === 'milliseconds' && value > 0 && !/[a-z]/i.test(text))
    throw refuse(`add a unit, as in ${value} ms or ${value} s`);
  if (value < min) throw refuse(`it must be at least ${shownAmount(name, min)}`);
  if (value > max) throw refuse(`it must be at most ${shownAmount(name, max)}`);
  return value;
}

/** Returns the amount in a field of a form, or undefined if the field is empty. @throws FieldError. */
export function amountOf(values: Readonly<Record<string, string>>, name: string): number | undefined {
  return values[name] ? amountIn(name, values[name]) : undefined;
}
