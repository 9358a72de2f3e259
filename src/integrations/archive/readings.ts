/**
 * Decides which values of a payload are readings for a chart. It accepts the flaws of common firmware, and guesses at
 * nothing else: `97,5` could be one number or two. This file also runs in a browser.
 */

const DECIMAL = /^\s*[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?\s*$/i;
const SWITCH = /^\s*(?:(on|true)|off|false)\s*$/i;
/** The closing quote is optional, so that a text without one takes linear time. */
const STRING_OR_NOT_FINITE = /"(?:[^"\\]|\\.)*"?|[+-]?\b(?:nan|inf|infinity)\b/gis;

/** Removes a byte order mark and the NULs that end a C string, and writes `nan` and `inf` in JSON as null. */
export function repaired(payload: string): string {
  let end = payload.length;
  while (payload[end - 1] === '\0') end--;
  const text = payload.slice(payload.startsWith('\ufeff') ? 1 : 0, end);
  if (!/nan|inf/i.test(text)) return text;
  return text.replace(STRING_OR_NOT_FINITE, found => (found.startsWith('"') ? found : 'null'));
}

/** Returns whether a value is a word that counts as 1 or 0. */
export function isSwitch(value: unknown): boolean {
  return typeof value === 'boolean' || (typeof value === 'string' && SWITCH.test(value));
}

/** Numbers in quotes count, because many devices send them so. `true` and `ON` are 1, and `false` and `OFF` are 0. */
export function readingOf(value: unknown): number | undefined {
  if (typeof value === 'boolean') return Number(value);
  if (typeof value === 'number') return Number.isFinite(value) ? value : undefined;
  if (typeof value !== 'string') return undefined;
  if (DECIMAL.test(value)) return readingOf(Number(value));
  const state = SWITCH.exec(value);
  return state === null ? undefined : Number(state[1] !== undefined);
}
