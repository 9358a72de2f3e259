/**
 * Writes archived messages as CSV or NDJSON, for the command and the dashboard. Both formats have the fields of an HTTP sink's
 * record and then `kind`, and every name and payload can be recovered from them exactly.
 * This file also runs in a browser.
 */
import type { ArchivedMessage } from './archive.js';

export const TEXT_FORMATS = ['csv', 'ndjson'] as const;
export type TextFormat = (typeof TEXT_FORMATS)[number];

export const EXPORT_FORMATS = [...TEXT_FORMATS, 'parquet'] as const;
export type ExportFormat = (typeof EXPORT_FORMATS)[number];

/** Each method returns the next part of a file. */
export interface FileEncoder {
  add(messages: readonly ArchivedMessage[]): Promise<string | Uint8Array<ArrayBuffer>>;
  end(): Promise<string | Uint8Array<ArrayBuffer>>;
}

export interface ExportRow extends Omit<ArchivedMessage, 'properties' | 'payloadBytes'> {
  readonly propertiesJson: string;
  /** It is undefined if the payload is not valid UTF-8. */
  readonly payloadText: string | undefined;
}

export interface Formatter {
  /** The text before the first message. */
  readonly header: string;
  /** The tenant as it stands in each line. */
  readonly tenantText: string;
  lineOf(row: ExportRow): string;
}

/** Excel reads a file as UTF-8 only if it begins with a byte order mark. */
const CSV_HEADER =
  '\ufeffid,tenant,topic,clientid,username,timestamp,qos,retain,properties,payload,encoding,kind\r\n';
/** A spreadsheet would run a cell with one of these beginnings as a formula, also in their full-width forms. */
const SIGN = '[=+\\-@＝＋－＠]';
const NEGATIVE_NUMBER = String.raw`-(?:\d+(?:[.,]\d*)?|[.,]\d+)(?:[eE][+-]?\d+)?`;
const NEEDS_APOSTROPHE = new RegExp(String.raw`^(?:'|(?!\s*${NEGATIVE_NUMBER}\s*$)(?:\s*${SIGN}|[\t\r\n]))`);
/**
 * Where the decimal sign is a comma, a spreadsheet splits the lines at semicolons. Quotes then protect nothing, so a cell
 * also begins behind each of these characters.
 */
const SEPARATOR = String.raw`[;\t\r\n]`;
const FORMULA = String.raw`[ "\xa0\u3000]*(?!${NEGATIVE_NUMBER} *(?:${SEPARATOR}|$))${SIGN}`;
const INNER_FORMULA = new RegExp(`${SEPARATOR}(?=${FORMULA})`, 'g');
const INNER_FORMULA_OR_APOSTROPHE = new RegExp(`${SEPARATOR}(?='|${FORMULA})`, 'g');
/** Many readers of CSV drop or refuse control characters. */
const NEEDS_BASE64 = new RegExp(String.raw`[\0-\x08\v\f\x0e-\x1f\x7f-\x9f]|${INNER_FORMULA.source}`);
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** `utcText` writes a date as RFC 3339, with milliseconds. */
export function formatterOf(
  format: TextFormat,
  tenant: string,
  utcText: (dateMs: number) => string,
): Formatter {
  const tenantText = format === 'csv' ? nameCellOf(tenant) : JSON.stringify(tenant);
  if (format === 'ndjson') return { header: '', tenantText, lineOf: jsonLines(tenantText) };
  return { header: CSV_HEADER, tenantText, lineOf: csvLines(tenantText, utcText) };
}

export function textEncoderOf({ header, lineOf }: Formatter): FileEncoder {
  const pending = [header];
  const add = async (messages: readonly ArchivedMessage[]) =>
    [...pending.splice(0), ...messages.map(rowOf).map(lineOf)].join('');
  return { add, end: () => add([]) };
}

function jsonLines(tenantJson: string): Formatter['lineOf'] {
  return row => {
    const { id, topic, clientid, username, timestamp, qos, retain, payloadText } = row;
    const names = `"topic":${JSON.stringify(topic)},"clientid":${JSON.stringify(clientid)},"username":${JSON.stringify(username)}`;
    const fields = `"timestamp":${timestamp},"qos":${qos},"retain":${retain},"properties":${row.propertiesJson}`;
    const payload =
      payloadText === undefined
        ? `"${row.payloadBase64}","encoding":"base64"`
        : `${JSON.stringify(payloadText)},"encoding":"plain"`;
    return `{"id":"${id}","tenant":${tenantJson},${names},${fields},"payload":${payload},"kind":${JSON.stringify(row.kind ?? null)}}\n`;
  };
}

function csvLines(tenantCell: string, utcText: (dateMs: number) => string): Formatter['lineOf'] {
  return row => {
    const { id, topic, clientid, username, timestamp, qos, retain, propertiesJson, payloadText } = row;
    const names = `${tenantCell},${nameCellOf(topic)},${nameCellOf(clientid)},${nameCellOf(username)}`;
    // The only separator that JSON leaves unescaped is the semicolon.
    const properties =
      propertiesJson === '{}' ? '"{}"' : cellOf(propertiesJson.replace(INNER_FORMULA, '\\u003b'));
    const isPlain = payloadText !== undefined && !NEEDS_BASE64.test(payloadText);
    const payload = isPlain ? `${cellOf(payloadText)},plain` : `${cellOf(row.payloadBase64)},base64`;
    return `${id},${names},${utcText(timestamp)},${qos},${retain},${properties},${payload},${row.kind ?? ''}\r\n`;
  };
}

/** Null has no quotes. */
function nameCellOf(name: string | null): string {
  if (name === null) return '';
  return cellOf(name.replace(INNER_FORMULA_OR_APOSTROPHE, "$&'"));
}

/** A text that begins with an apostrophe gets a second one, so a reader can always remove the first. */
function cellOf(text: string): string {
  return `"${NEEDS_APOSTROPHE.test(text) ? "'" : ''}${text.replaceAll('"', '""')}"`;
}

export function rowOf(message: ArchivedMessage): ExportRow {
  const { properties, payloadBase64 } = message;
  return { ...message, propertiesJson: JSON.stringify(properties), payloadText: textOf(payloadBase64) };
}

function textOf(payloadBase64: string): string | undefined {
  try {
    return UTF8.decode(Uint8Array.fromBase64(payloadBase64));
  } catch {
    return undefined;
  }
}
