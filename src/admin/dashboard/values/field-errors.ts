/** Assigns errors to the fields of a form. */

type Texts = Readonly<Record<string, string>>;

/** A form shows this error at the field of that name. */
export class FieldError extends Error {
  readonly field: string;

  constructor(field: string, message: string) {
    super(message);
    this.field = field;
  }
}

export interface PlacedErrors {
  readonly byField: Texts;
  /** The part that concerns no single field. */
  readonly rest: string;
}

const INVALID_REQUEST = /^the (?:query|body) is invalid: /;
/** The ways in which a node begins a fault: with its place in a bridge, in a chain, or in a request. */
const PLACES = [
  /^bridges\.[\w-]+(?:\.topics\.(?<row>\d+))?(?:\.(?<key>\w+))?[\w.-]*:? /,
  /^auth\.\w+\[(?<row>\d+)\](?:\.(?<key>\w+))?\S*?(?: \(from [^)]+\))?:? /,
  /^the (?<key>\w+) is invalid: /,
  /^(?<path>\w+(?:\.\w+)*): /,
];
const NEXT_FAULT = /; (?=bridges\.|auth\.|[\w.]+: )/;
/** These faults have no place, and name their field in their first words. */
const NAMING = /^(?:enter (\w+) again|(?:the|a) (?:topic (?=filter))?(filter|topic|name|tenant)\b)/;

/**
 * Splits a node's refusal into the faults of single fields. The fields of a list's items are named `ID.KEY`.
 * The node counts the items from 0, and `ids` has the id at each position.
 */
export function placeErrors(message: string, names: readonly string[], ids: readonly number[]): PlacedErrors {
  const byField: Record<string, string> = {};
  const rest: string[] = [];
  for (const fault of message.replace(INVALID_REQUEST, '').split(NEXT_FAULT)) {
    const place = PLACES.map(pattern => pattern.exec(fault)).find(Boolean);
    const { row, key, path } = place?.groups ?? {};
    const text = fault.slice(place?.[0].length);
    const prefix = row === undefined ? '' : `${ids[Number(row)]}.`;
    // A fault of several keys stands at the first one that it mentions.
    const mentioned =
      (place ? text.replace(/\buser\b/, 'username').match(/\w+/g) : NAMING.exec(text)?.slice(1)) ?? [];
    const keys = key ? [key] : (path?.split('.') ?? mentioned);
    const field = keys.map(one => `${prefix}${one}`).find(name => names.includes(name));
    if (field === undefined) rest.push(fault);
    else byField[field] ??= withSubject(text, key || path ? 'it' : subjectOf(fault, row));
  }
  return { byField, rest: rest.join('; ') };
}

function subjectOf(fault: string, row: string | undefined): string {
  if (fault.startsWith('auth.')) return 'this source';
  return row === undefined ? 'the bridge' : 'this topic';
}

function withSubject(text: string, subject: string): string {
  return /^(must|needs|takes|has|cannot|is|names|writes|does|only) /.test(text) ? `${subject} ${text}` : text;
}
