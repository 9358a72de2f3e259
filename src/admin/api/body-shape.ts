/**
 * Measures a JSON body before it is parsed. A parsed value takes up to a hundred times as much memory as its text, so the
 * limit on a body's bytes alone would let a small request exhaust the node's memory.
 */

/** This suffices for 1,000 messages with 25 user properties each. */
export const BODY_VALUES_MAX = 100_000;
export const BODY_DEPTH_MAX = 32;

const QUOTE = 0x22;
const COMMA = 0x2c;
const BACKSLASH = 0x5c;
const OPEN_ARRAY = 0x5b;
const CLOSE_ARRAY = 0x5d;
const OPEN_OBJECT = 0x7b;
const CLOSE_OBJECT = 0x7d;

/**
 * Returns why a body is refused, or undefined if it may be parsed. Each element of an array and each field of an object is a
 * value, and an empty array or object counts as holding one. The parser finds all other faults.
 */
export function bodyShapeError(json: Uint8Array, valuesMax = BODY_VALUES_MAX): string | undefined {
  let values = 0;
  let depth = 0;
  for (let at = 0; at < json.length; at++) {
    const byte = json[at];
    if (byte === QUOTE) at = endOfString(json, at + 1);
    else if (byte === CLOSE_ARRAY || byte === CLOSE_OBJECT) depth--;
    else if (byte === COMMA || byte === OPEN_ARRAY || byte === OPEN_OBJECT) {
      if (byte !== COMMA && ++depth > BODY_DEPTH_MAX)
        return `the body is nested more than ${BODY_DEPTH_MAX} levels deep; send a flatter one`;
      if (++values > valuesMax)
        return `the body has more than ${valuesMax} elements and fields; divide it into several requests`;
    }
  }
  return undefined;
}

/** Returns the position of the quote that ends a string, or a position beyond the text. */
function endOfString(json: Uint8Array, start: number): number {
  let at = start;
  while (at < json.length && json[at] !== QUOTE) at += json[at] === BACKSLASH ? 2 : 1;
  return at;
}
