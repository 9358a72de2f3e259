/** Aligns the tables of all commands. It cleans every cell, because clients choose many of the texts. */
import { clean } from '../../../admin/control/finding.js';

const CELL_MAX = 48;

/** A cell without a value shows a dash. */
type Cell<Row> = (row: Row) => string | number | undefined;

/** The columns by their titles. A column is aligned to the right if it has numbers, or is given as `right`. */
export type Columns<Row> = Readonly<Record<string, Cell<Row> | { readonly right: Cell<Row> }>>;

export function tableOf<Row>(items: readonly Row[], columns: Columns<Row>, cellMax = CELL_MAX): string {
  const all = Object.values(columns);
  const rows = items.map(item => all.map(column => ('right' in column ? column.right : column)(item) ?? '-'));
  const right = all.flatMap((column, at) =>
    'right' in column || rows.some(row => typeof row[at] === 'number') ? at : [],
  );
  return alignedTable([Object.keys(columns), ...rows.map(row => row.map(String))], new Set(right), cellMax);
}

/** Aligns rows in columns of at most `cellMax` characters. The columns listed in `right` are right-aligned. */
export function alignedTable(
  rows: readonly (readonly string[])[],
  right: ReadonlySet<number>,
  cellMax = CELL_MAX,
): string {
  const cells = rows.map(row => row.map(text => cell(text, cellMax)));
  const widths = cells[0]!.map((_, column) => Math.max(...cells.map(row => width(row[column]!))));
  const pad = (text: string, column: number) => {
    const spaces = ' '.repeat(widths[column]! - width(text));
    return right.has(column) ? spaces + text : text + spaces;
  };
  return cells.map(row => row.map(pad).join('  ').trimEnd()).join('\n');
}

function cell(text: string, max: number): string {
  const plain = [...clean(text)];
  return plain.length > max ? `${plain.slice(0, max - 1).join('')}…` : plain.join('');
}

export function width(text: string): number {
  return [...text].length;
}
