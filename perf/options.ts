import { InvalidArgumentError } from 'commander';
import { ROWS, type Row } from './scenarios.js';

export function positive(text: string): number {
  const value = Number(text);
  if (!(value > 0 && Number.isFinite(value))) throw new InvalidArgumentError('want a number above 0.');
  return value;
}

export function someOf(names: readonly string[]): (text: string) => string[] {
  return text => {
    if (text.split(',').every(name => names.includes(name))) return [...new Set(text.split(','))];
    throw new InvalidArgumentError(`Give some of ${names.join(',')}.`);
  };
}

/** Takes comma-separated names of rows, or beginnings of names. In a beginning, `*` stands for any text. */
export function rowsNamed(text: string): readonly Row[] {
  const wanted = text.split(',').map(name => {
    const end = ROWS.some(row => row.name === name) ? '$' : '';
    return new RegExp(`^${name.replace(/[^\w*]/g, '\\$&').replaceAll('*', '.*')}${end}`);
  });
  const found = ROWS.filter(row => wanted.some(pattern => pattern.test(row.name)));
  if (found.length > 0) return found;
  throw new InvalidArgumentError(`no such row; there are ${ROWS.map(row => row.name).join(', ')}.`);
}
