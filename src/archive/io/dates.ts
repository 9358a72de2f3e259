/** Reads and writes dates in the time zone of the operator, for the command and the dashboard. This file also runs in a browser. */
import { parseAmount } from '../../base/units.js';

export const DATE_EXAMPLES =
  'a date such as 2027-01-03 or 2027-01-03T22:00, an age such as 30min, 12h or 7d, or now';

const DATE = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d{3})?)?) ?(Z|[+-]\d\d:\d\d)?)?$/;

/**
 * Returns the date that a text means, or undefined if it means none. A date without a zone is local. An age such as `6m` is
 * refused, because an operator who means months would delete nearly everything.
 */
export function parseDate(text: string, nowMs: number): number | undefined {
  if (text === 'now') return nowMs;
  const [, day, time = '00:00', zone = ''] = DATE.exec(text) ?? [];
  if (day === undefined) {
    const ageSeconds = /(s|min|h|d)$/i.test(text) ? parseAmount(text, 'seconds') : undefined;
    return ageSeconds === undefined ? undefined : Math.max(0, nowMs - ageSeconds * 1000);
  }
  const dateMs = Date.parse(`${day}T${time}${zone}`);
  // The parser takes 30 February for a day in March.
  return Number.isNaN(dateMs) || !utcText(Date.parse(day)).startsWith(day) ? undefined : Math.max(0, dateMs);
}

export function utcText(dateMs: number): string {
  return new Date(dateMs).toISOString();
}

/** Returns a local date such as `2027-01-03 22:00:05`, which `parseDate` accepts. */
export function localText(dateMs: number): string {
  const offsetMs = new Date(dateMs).getTimezoneOffset() * 60_000;
  return utcText(dateMs - offsetMs)
    .replace('T', ' ')
    .replace(/\.\d+Z$/, '');
}
