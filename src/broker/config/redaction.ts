/**
 * Quotes what a user has written without the secrets in it. A faulty value is often not where it was meant to be: wrong
 * indentation, a missing blank or a missing `=` moves a password into a neighbouring key or value. These functions
 * therefore judge by the shape of a text, whichever key it belongs to.
 */

export const HIDDEN = '(not shown)';
/** An export must know that it stands for a number. */
export const HIDDEN_NUMBER = `a number ${HIDDEN}`;

const SHOWN_LENGTH_MAX = 200;
/** A text with one of these may contain credentials, a query, a URL's path, a PEM block, or further keys with their values. */
const COMPOUND = /[=?{\n]|:\/\/.*\/.|:\s|\s.*:|(key|password|token):/i;

/** Quotes a simple value or a list of such values. Anything else is described by its type. */
export function shownValue(value: unknown): string {
  if (isSimple(value) || (Array.isArray(value) && value.every(isSimple)))
    return String(JSON.stringify(value)).slice(0, SHOWN_LENGTH_MAX);
  return typeof value === 'string' ? HIDDEN : typeName(value);
}

function isSimple(value: unknown): boolean {
  if (typeof value === 'string')
    return !COMPOUND.test(value.slice(0, SHOWN_LENGTH_MAX)) && !value.includes('@');
  return typeof value !== 'object' || value === null;
}

export function typeName(value: unknown): string {
  if (typeof value !== 'object') return `a ${typeof value === 'string' ? 'text' : typeof value}`;
  return Array.isArray(value) ? 'a list' : 'a mapping';
}

/** Cuts a key where a value may begin, as in `password:secret`. */
export function shownKey(key: string): string {
  return key.replace(/([\s:=]).+/s, `$1${HIDDEN}`);
}

/** Hides the user name, the password and the query of a URL, also of one without a scheme. Other texts are returned unchanged. */
export function shownUrl(text: string): string {
  return text
    .replace(/(?<=:\/\/).*@|^[^:/]*:(?!\/\/).*@/s, `${HIDDEN}@`)
    .replace(/(:\/\/[^?]*\?).*/s, `$1${HIDDEN}`);
}

/** Also hides the path of an HTTP or WebSocket URL to which the broker sends requests, because many services put a token there. */
export function shownTargetUrl(text: string): string {
  return shownUrl(text).replace(/^((?:http|ws)s?:\/\/[^/?]*\/)[^?].*/is, `$1${HIDDEN}`);
}
