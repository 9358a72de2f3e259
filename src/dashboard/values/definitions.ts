/** Converts between the settings of a definition and the texts of its form. */
import type { Field } from '../../ops/definitions/fields.js';
import type { Settings } from '../../records/definitions.js';

type Texts = Readonly<Record<string, string>>;

const LIST_SEPARATOR = ', ';

export function textOf(value: unknown): string {
  if (Array.isArray(value)) return value.join(LIST_SEPARATOR);
  if (typeof value !== 'object' || value === null) return String(value ?? '');
  return Object.entries(value)
    .map(([name, one]) => `${name}: ${one}`)
    .join('\n');
}

function parsed({ key, type }: Field, text: string): unknown {
  if (type === 'integer') return Number(text);
  if (type === 'boolean') return text === 'true';
  if (type === 'texts') return text.trim().split(LIST_SEPARATOR);
  if (type !== 'mapping') return text;
  const lines = text.split('\n').filter(line => line.trim() !== '');
  return Object.fromEntries(
    lines.map(line => {
      const [, name, value] = /^(.+?): (.*)$/.exec(line) ?? [];
      if (name === undefined) throw new Error(`write each line of ${key} as NAME: VALUE`);
      return [name.trim(), value!.trim()];
    }),
  );
}

/** Applies a form to the stored settings. A field that was emptied becomes null, which also removes a secret. */
export function settingsOf(fields: readonly Field[], texts: Texts, stored: Settings = {}): Settings {
  const edited = fields.filter(({ key }) => key in texts && texts[key] !== textOf(stored[key]));
  const entries = edited.map(field => [
    field.key,
    texts[field.key] === '' ? null : parsed(field, texts[field.key]!),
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
