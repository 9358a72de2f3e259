/**
 * Finds the payloads that would continue into the next line of a body in the format `lines`. The sink does not know the
 * target's grammar, so it follows those of line protocol, JSON and CSV.
 */

const [NEWLINE, SPACE, QUOTE, COMMA, EQUALS, BACKSLASH] = Buffer.from('\n ",=\\');
const OPENING = Buffer.from('[{');
const CLOSING = Buffer.from(']}');
const FIELD_ENDS = Buffer.from('\n,;\t');

/** Returns true if a payload ends within an escape, a string or a bracket. */
export function isOpen(payload: Buffer, isCsv: boolean): boolean {
  if (payload.at(payload.at(-1) === NEWLINE ? -2 : -1) === BACKSLASH) return true;
  if (!payload.includes(QUOTE!)) return startsWithBracket(payload) && isOpenJson(payload);
  return isOpenJson(payload) || isOpenPoint(payload) || (isCsv && isOpenRow(payload));
}

function startsWithBracket(payload: Buffer): boolean {
  return OPENING.includes(payload.find(byte => byte > SPACE!) ?? 0);
}

function isOpenJson(payload: Buffer): boolean {
  let isQuoted = false;
  let depth = 0;
  for (let at = 0; at < payload.length; at++) {
    const byte = payload[at]!;
    if (byte === BACKSLASH) at++;
    else if (byte === QUOTE) isQuoted = !isQuoted;
    else if (isQuoted) continue;
    else if (byte === OPENING[0] || byte === OPENING[1]) depth++;
    else if (depth > 0 && (byte === CLOSING[0] || byte === CLOSING[1])) depth--;
  }
  return isQuoted || (depth > 0 && startsWithBracket(payload));
}

/** In line protocol, a quote counts only in the value of a field. The fields begin at the first space. */
function isOpenPoint(payload: Buffer): boolean {
  let isQuoted = false;
  let hasFields = false;
  let openValues = 0;
  for (let at = 0; at < payload.length; at++) {
    const byte = payload[at]!;
    if (byte === BACKSLASH) at++;
    else if (byte === QUOTE) isQuoted = openValues > 0 && !isQuoted;
    else if (isQuoted) continue;
    else if (byte === NEWLINE) [hasFields, openValues] = [false, 0];
    else if (byte === SPACE) hasFields = true;
    else if (hasFields && byte === EQUALS) openValues++;
    else if (hasFields && byte === COMMA) openValues--;
  }
  return isQuoted;
}

/** Some readers of CSV count every quote, and others open a string only at the start of a field. */
function isOpenRow(payload: Buffer): boolean {
  let quotes = 0;
  let isQuoted = false;
  let mayOpen = true;
  for (const byte of payload) {
    if (byte === QUOTE) {
      quotes++;
      if (mayOpen) isQuoted = !isQuoted;
    } else if (!isQuoted) mayOpen = FIELD_ENDS.includes(byte);
  }
  return isQuoted || quotes % 2 === 1;
}
