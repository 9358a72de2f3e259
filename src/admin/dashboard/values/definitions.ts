/** Converts between the settings of a definition and the texts of its form. */

import type { Settings } from '../../../broker/records/definitions.js';
import { jsonOf } from '../../../common/base/json.js';
import type { Field } from '../../ops/definitions/fields.js';
import { amountIn, shownAmount } from './amounts.js';
import { FieldError } from './field-errors.js';

type Texts = Readonly<Record<string, string>>;

/** A URL may contain commas, so only the scheme of the next one ends it. */
const BETWEEN_URLS = /[\s,]+(?=\w+:\/\/)/;

export function textOf(value: unknown): string {
  if (Array.isArray(value)) return value.join(', ');
  if (typeof value !== 'object' || value === null) return String(value ?? '');
  return Object.entries(value)
    .map(([name, one]) => `${name}: ${typeof one === 'string' ? one : JSON.stringify(one)}`)
    .join('\n');
}

/** Returns the text with which a field begins. Browsers end its lines with LF. */
export function fieldText({ key }: Field, value: unknown): string {
  return typeof value === 'number' ? shownAmount(key, value) : textOf(value).replace(/\r\n?/g, '\n');
}

/** @throws FieldError. */
export function parseField(field: Field, text: string, stored?: unknown): unknown {
  const { key, type } = field;
  const itemsOf = (separator: string | RegExp) =>
    text
      .split(separator)
      .map(item => item.trim())
      .filter(Boolean);
  if (type === 'integer') return amountIn(key, text, field);
  if (type === 'boolean') return text === 'true';
  if (type === 'texts') return itemsOf(key === 'url' ? BETWEEN_URLS : ',');
  if (type !== 'mapping') return text;
  return Object.fromEntries(
    itemsOf('\n').map(line => {
      // The name of a claim may contain colons.
      const [, left, right] = /^(\S+?)\s*:\s(.*)$/.exec(line) ?? /^(.+?):(?!\/\/)(.*)$/.exec(line) ?? [];
      if (left === undefined) throw new FieldError(key, 'write each line as NAME: VALUE');
      const name = left.trim();
      return [name, likeStored(right!.trim(), (stored as Settings | undefined)?.[name])];
    }),
  );
}

/** A number or a structure in a mapping is shown as JSON, and is read back as that. */
function likeStored(text: string, stored: unknown): unknown {
  if (stored === undefined || typeof stored === 'string') return text;
  const value = jsonOf(text);
  return value === undefined ? text : value;
}

/** Applies a form to the stored settings. A field that was emptied becomes null, which also removes a secret. */
export function settingsOf(fields: readonly Field[], texts: Texts, stored: Settings = {}): Settings {
  const edited = fields.filter(
    field => field.key in texts && texts[field.key] !== fieldText(field, stored[field.key]),
  );
  const entries = edited.map(field => [
    field.key,
    texts[field.key] === '' ? null : parseField(field, texts[field.key]!, stored[field.key]),
  ]);
  return { ...stored, ...Object.fromEntries(entries) };
}

/** Groups the fields that are named `ID.KEY` by their ids, in the order of the form. */
export function rowsOf(texts: Texts): [id: number, texts: Texts][] {
  const rows = new Map<number, Texts>();
  for (const [name, text] of Object.entries(texts)) {
    const [, id, key] = /^(\d+)\.(\w+)$/.exec(name) ?? [];
    if (key !== undefined) rows.set(Number(id), { ...rows.get(Number(id)), [key]: text });
  }
  return [...rows];
}
