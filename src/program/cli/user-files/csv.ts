/**
 * Splits CSV (RFC 4180) into rows, with any separator.
 *
 * csv-parse skips the blanks around a quoted cell only if it also trims unquoted passwords. It also reports a quote that is not
 * closed at the last line of the file, or joins the following rows to that cell.
 */

export interface CsvRow {
  readonly line: number;
  readonly cells: readonly string[];
  /** True if a cell begins with a quote and does not end with one. */
  readonly hasOpenQuote: boolean;
}

/** Yields the rows that are not empty. Lines end with LF. Spreadsheets write `="007"` to keep a number as text. */
export function* csvRows(text: string, separator: string): Generator<CsvRow> {
  const cell = new RegExp(`(?: *=?"([^"]*(?:""[^"]*)*)" *|([^${separator}\n]*))([${separator}\n]|$)`, 'y');
  for (let line = 1; cell.lastIndex < text.length;) {
    const row = { line, cells: [] as string[], hasOpenQuote: false };
    for (let hasMore = true; hasMore;) {
      const [whole, quoted, bare = '', end] = cell.exec(text)!;
      row.cells.push(quoted?.replaceAll('""', '"').replace(/^="(.*)"$/, '$1') ?? bare);
      row.hasOpenQuote ||= bare.trimStart().startsWith('"');
      line += whole.split('\n').length - 1;
      hasMore = end === separator;
    }
    if (row.cells.some(one => one.trim() !== '')) yield row;
  }
}
