/** Reads the exports of the archive as docs/archive.md describes them. */

type ExportedRecord = Readonly<Record<string, string>>;

/** Parses CSV strictly by RFC 4180, and removes the first apostrophe of a cell that begins with one. */
export function csvRecords(text: string): ExportedRecord[] {
  const rows: string[][] = [[]];
  const cell = /(?:"([^"]*(?:""[^"]*)*)"|([^",\r\n]*))(,|\r\n)/y;
  while (cell.lastIndex < text.length) {
    const [, quoted, bare, end] = cell.exec(text)!;
    rows.at(-1)!.push((quoted?.replaceAll('""', '"') ?? bare!).replace(/^'/, ''));
    if (end !== ',') rows.push([]);
  }
  const [names, ...records] = rows.slice(0, -1);
  return records.map(row => Object.fromEntries(row.map((value, at) => [names![at], value])));
}

export function payloadOfRecord({ payload, encoding }: ExportedRecord): Buffer {
  return Buffer.from(payload!, encoding === 'base64' ? 'base64' : 'utf8');
}
