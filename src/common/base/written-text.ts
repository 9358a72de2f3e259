/**
 * Decodes text that a person wrote, however their editor saved it: in UTF-8, or in UTF-16 with a byte-order mark,
 * and with LF, CRLF or CR. Invalid bytes and zero bytes become U+FFFD ({@link UNREADABLE}), so they do no harm in a
 * comment. Parsers reject values that contain that character.
 */

/** Stands for bytes that are no text: most often a letter from an old code page such as Windows-1252. */
export const UNREADABLE = '\ufffd';

/** The remedy for a file that cannot be read. */
export const UNREAD_REMEDY = 'Check that the file exists and that this user may read it.';

/** The error message for a text that contains {@link UNREADABLE}. */
export const UNREADABLE_ERROR = 'has a letter that is not UTF-8: save the file as UTF-8';

const ENCODINGS_BY_MARK: Readonly<Record<string, string>> = { '255,254': 'utf-16le', '254,255': 'utf-16be' };

/** The text, with every line ended by LF and without the mark. */
export function writtenText(bytes: Uint8Array): string {
  return new TextDecoder(ENCODINGS_BY_MARK[bytes.subarray(0, 2).join()] ?? 'utf-8')
    .decode(bytes)
    .replaceAll('\0', UNREADABLE)
    .replace(/\r\n?/g, '\n');
}

/** Removes the empty lines that editors leave around a secret. Blanks within its lines may belong to it, and stay. */
export function withoutEmptyLines(text: string): string {
  const lines = text.split('\n');
  const hasText = (line: string) => line.trim() !== '';
  return lines.slice(lines.findIndex(hasText), lines.findLastIndex(hasText) + 1).join('\n');
}

const PEM_BLOCK = /-----BEGIN ([^-\n]+)-----.*?-----END \1-----/gs;

/**
 * Normalizes a PEM file for OpenSSL, which accepts neither UTF-16 nor blanks or quotes around lines. Other content is
 * returned unchanged.
 */
export function writtenPem(bytes: Buffer): Buffer {
  const blocks = writtenText(bytes).match(PEM_BLOCK);
  return blocks === null ? bytes : Buffer.from(blocks.map(pemBlock).join(''));
}

function pemBlock(text: string): string {
  const lines = text
    .split('\n')
    .map(line => line.trim())
    .filter(line => line !== '');
  // A key with a pass phrase has headers, which an empty line ends.
  const headers = lines.findLastIndex(line => line.includes(':'));
  if (headers >= 0) lines.splice(headers + 1, 0, '');
  return `${lines.join('\n')}\n`;
}

const QUOTES: ReadonlyMap<string, string> = new Map([
  ['"', '"'],
  ["'", "'"],
  ['\u201c', '\u201d'],
  ['\u201e', '\u201c'],
  ['\u2018', '\u2019'],
]);

/** Removes straight or typographic quotes that enclose all of `text`. */
export function unquoted(text: string): string {
  const end = QUOTES.get(text[0] ?? '');
  return end !== undefined && text.length > 2 && text.indexOf(end, 1) === text.length - 1
    ? text.slice(1, -1)
    : text;
}

/** A line without the blanks around it. The first line of a file has the number 1. */
export interface WrittenLine {
  readonly line: string;
  readonly number: number;
}

/**
 * Reads a file of lines, such as one of passwords, rules or keys. Empty lines are left out, and so are lines that begin with
 * `#`, unless a line may be any text.
 */
export function* writtenLines(text: string, hasComments = true): Generator<WrittenLine> {
  for (const [at, raw] of text.split(/\r\n?|\n/).entries()) {
    const line = raw.trim();
    if (line !== '' && !(hasComments && line.startsWith('#'))) yield { line, number: at + 1 };
  }
}

/**
 * Returns whether a file ends in the middle of a line of its `previous` text, as it does while it is rewritten. The rest
 * of such a line may pass for a shorter hash or key.
 */
export function isCutShort(text: string, previous: string): boolean {
  const last = text.slice(text.lastIndexOf('\n') + 1);
  if (last.trim() === '' || last.startsWith('#')) return false;
  const at = `\n${previous}`.indexOf(`\n${last}`);
  return at >= 0 && /\S/.test(previous.charAt(at + last.length));
}

/** The error message for a file that {@link isCutShort}. */
export const CUT_SHORT_ERROR =
  'ends in the middle of a line: finish writing it, and end it with a line break';

/** Removes a comment behind a value that cannot contain blanks, such as a hash. */
export function withoutComment(text: string): string {
  return text.replace(/\s+#.*$/s, '');
}

/** Lets each name in quotes or with decomposed accents also stand for the plain name, unless that has its own entry. */
export function addPlainNames<Entry>(entries: Map<string, Entry>): void {
  for (const [name, entry] of [...entries])
    for (const other of [name.normalize('NFC'), unquoted(name).normalize('NFC')])
      if (!entries.has(other)) entries.set(other, entry);
}
