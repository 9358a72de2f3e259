const WHOLE = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 });
const COMPACT = new Intl.NumberFormat('en-US', { notation: 'compact', maximumSignificantDigits: 3 });

export function count(value: number): string {
  return WHOLE.format(value);
}

/** Returns a number with three digits at most, such as 0.4, 12 or 1.25M. */
export function compact(value: number): string {
  return COMPACT.format(value < 10 ? Math.round(value * 10) / 10 : Math.round(value));
}

const PRECISE = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 15 });

/** Returns a measured value with all its digits, and with an exponent if it is very large or small. */
export function precise(value: number): string {
  const isExtreme = Math.abs(value) >= 1e15 || (value !== 0 && Math.abs(value) < 1e-6);
  return isExtreme ? value.toExponential(3) : PRECISE.format(value);
}

export function percent(share: number): string {
  return `${Math.round(share * 100)} %`;
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? '' : 's'}`;
}

/** Counts all findings below a heading, as in "1 problem, 2 notes". */
export function findingsText(problems: number, notes: number): string {
  const parts = [problems > 0 && plural(problems, 'problem'), notes > 0 && plural(notes, 'note')];
  return parts.filter(Boolean).join(', ') || 'Not healthy';
}

const SIZE_UNITS = ['B', 'kB', 'MB', 'GB', 'TB'];

export function size(bytes: number): string {
  const power = Math.min(SIZE_UNITS.length - 1, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  const value = bytes / 1000 ** power;
  return `${power > 0 && value < 10 ? value.toFixed(1) : Math.round(value)} ${SIZE_UNITS[power]}`;
}

const TIME_OF_DAY = new Intl.DateTimeFormat('en-GB', {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  fractionalSecondDigits: 3,
});

/** Returns the local time of day with milliseconds. */
export function timeOfDay(atMs: number): string {
  return TIME_OF_DAY.format(atMs);
}

export function protocolName(version: number): string {
  return `MQTT ${{ 3: '3.1', 4: '3.1.1' }[version] ?? version}`;
}

/** Replaces control and format characters by their escapes. Line breaks and tabs stay if `keepsLines` is true. */
export function visible(text: string, keepsLines = false): string {
  return text.replace(/[\p{Cc}\p{Cf}]/gu, character =>
    keepsLines && '\n\r\t'.includes(character) ? character : escapeOf(character),
  );
}

/** Like `visible`, and also shows a blank at either end, which would let one name pass for another. */
export function visibleName(text: string): string {
  return visible(text).replace(/^\s|\s$/g, escapeOf);
}

function escapeOf(character: string): string {
  return `\\u{${character.codePointAt(0)!.toString(16)}}`;
}
