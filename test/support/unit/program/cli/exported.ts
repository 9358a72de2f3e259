/** Reads the exports of the archive as docs/archive.md describes them. */

type ExportedRecord = Readonly<Record<string, string>>;

/** Parses CSV strictly by RFC 4180, and removes the apostrophes that guard against formulas. */
export function csvRecords(file: string): ExportedRecord[] {
  const rows: string[][] = [[]];
  const text = file.replace(/^\ufeff/, '');
  const cell = /(?:"([^"]*(?:""[^"]*)*)"|([^",\r\n]*))(,|\r\n)/y;
  while (cell.lastIndex < text.length) {
    const [, quoted, bare, end] = cell.exec(text)!;
    rows.at(-1)!.push((quoted?.replaceAll('""', '"') ?? bare!).replace(/^'/, ''));
    if (end !== ',') rows.push([]);
  }
  const [names, ...records] = rows.slice(0, -1);
  const exact = (value: string, name: string) =>
    ['payload', 'properties'].includes(name) ? value : value.replace(/([;\t\r\n])'/g, '$1');
  return records.map(row => Object.fromEntries(names!.map((name, at) => [name, exact(row[at]!, name)])));
}

export function payloadOfRecord({ payload, encoding }: ExportedRecord): Buffer {
  return Buffer.from(payload!, encoding === 'base64' ? 'base64' : 'utf8');
}
