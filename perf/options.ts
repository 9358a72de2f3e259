import { InvalidArgumentError } from 'commander';
import { ROWS, type Row } from './scenarios.js';

export function positive(text: string): number {
  const value = Number(text);
  if (!(value > 0 && Number.isFinite(value))) throw new InvalidArgumentError('want a number above 0.');
  return value;
}

export function rowsNamed(text: string): readonly Row[] {
  const wanted = text.split(',');
  const found = ROWS.filter(row => wanted.some(name => row.name.startsWith(name)));
  if (found.length > 0) return found;
  throw new InvalidArgumentError(`no such row; there are ${ROWS.map(row => row.name).join(', ')}.`);
}
