import { z } from 'zod';

/** Converts between milliseconds since 1970 and the times of EMQX's API. */

/** The last millisecond of the year 9999, beyond which RFC 3339 has no form. */
const TIME_MS_MAX = 253_402_300_799_999;

/** Returns the schema of a time in RFC 3339, or as a number of `unitMs` since 1970. It yields milliseconds. */
export function timeIn(unitMs: number) {
  const text = z.iso.datetime({ offset: true }).transform(time => Date.parse(time));
  const number = z.union([z.int(), z.string().regex(/^\d+$/)]).transform(units => Number(units) * unitMs);
  return z
    .union([text, number], 'it has to be a time in RFC 3339, or a number')
    .pipe(z.number().min(0).max(TIME_MS_MAX));
}

export function timeText(ms: number): string {
  return new Date(ms).toISOString().replace('Z', '+00:00');
}
