/**
 * Writes archived messages as CSV or NDJSON, for the command and the dashboard. Both formats have the fields of an HTTP sink's
 * record, and every name and payload can be recovered from them exactly. This file also runs in a browser.
 */
import type { ArchivedMessage } from './archive.js';

export const EXPORT_FORMATS = ['csv', 'ndjson'] as const;
export type ExportFormat = (typeof EXPORT_FORMATS)[number];

export interface Formatter {
  /** The text before the first message. */
  readonly header: string;
  lineOf(message: ArchivedMessage): string;
}

const CSV_HEADER = 'id,tenant,topic,clientid,username,timestamp,qos,retain,properties,payload,encoding\r\n';
/** A spreadsheet would run a cell with one of these beginnings as a formula, also in their full-width forms. */
const FORMULA = /^\s*[=+\-@＝＋－＠]|^[\t\r\n]/;
const NEGATIVE_NUMBER = /^-\d+(\.\d+)?$/;
/** Many readers of CSV drop or refuse these characters. */
const CONTROL_CHARACTER = /[^\P{Cc}\t\n\r]/u;
const UTF8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** `dateText` writes the timestamps of CSV. */
export function formatterOf(
  format: ExportFormat,
  tenant: string,
  dateText: (dateMs: number) => string,
): Formatter {
  if (format === 'ndjson') return { header: '', lineOf: message => jsonLineOf(message, tenant) };
  return { header: CSV_HEADER, lineOf: message => csvLineOf(message, tenant, dateText(message.timestamp)) };
}

function jsonLineOf(message: ArchivedMessage, tenant: string): string {
  const { id, topic, clientid, username, timestamp, qos, retain, properties, payloadBase64 } = message;
  const text = textOf(payloadBase64);
  const record = { id, tenant, topic, clientid, username, timestamp, qos, retain, properties };
  const encoding = text === undefined ? 'base64' : 'plain';
  return `${JSON.stringify({ ...record, payload: text ?? payloadBase64, encoding })}\n`;
}

function csvLineOf(message: ArchivedMessage, tenant: string, date: string): string {
  const { id, topic, clientid, username, qos, retain, properties, payloadBase64 } = message;
  const text = textOf(payloadBase64);
  const isPlain = text !== undefined && !CONTROL_CHARACTER.test(text);
  const names = [tenant, topic, clientid, username].map(cellOf);
  const contents = [JSON.stringify(properties), isPlain ? text : payloadBase64].map(cellOf);
  return `${[id, ...names, date, qos, retain, ...contents, isPlain ? 'plain' : 'base64'].join(',')}\r\n`;
}

/** A text that begins with an apostrophe gets a second one, so a reader can always remove the first. Null has no quotes. */
function cellOf(text: string | null): string {
  if (text === null) return '';
  const needsApostrophe = text.startsWith("'") || (FORMULA.test(text) && !NEGATIVE_NUMBER.test(text));
  return `"${needsApostrophe ? "'" : ''}${text.replaceAll('"', '""')}"`;
}

/** Returns undefined if the payload is not valid UTF-8. */
function textOf(payloadBase64: string): string | undefined {
  const binary = atob(payloadBase64);
  if (!/[\x80-\xff]/.test(binary)) return binary;
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  try {
    return UTF8.decode(bytes);
  } catch {
    return undefined;
  }
}
