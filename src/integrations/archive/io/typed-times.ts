/** Reads the times that an operator types, for the command and the dashboard. This file also runs in a browser. */
import { parseAmount } from '../../../common/base/units.js';
import type { TypedTime } from '../ranges.js';

const EXAMPLES = 'a date such as 2027-01-03 or 2027-01-03 22:00, an age such as 30min, 12h or 7d, or now';
/** This only splits a date, so that other programs' forms become ISO 8601. Temporal judges the parts. */
const DATE = /^(\d{4}-?\d\d-?\d\d)(?:(?:T| +)(\d[\d:.,]*) *(Z|UTC|[+-][\d:]+)?)?$/i;
const LENGTH_MAX = 64;

/** The texts that could mean several times, each with its remedy. */
const DOUBTS: readonly (readonly [RegExp, string])[] = [
  // An operator who means months would delete nearly everything.
  [/^[\d.]+ *m$/i, '"m" could mean minutes or months; write an age in min, h or d'],
  [/^\d+$/, 'a number needs a unit, as in 30min, 12h or 7d'],
  [/^\d\d?[./-]\d\d?[./-]\d/, 'the order of day and month is unclear; write the date as 2027-01-03'],
  [/^\d\d?:\d\d/, 'a time of day needs its date, as in 2027-01-03 22:00'],
  [/:\d\d *[ap]m$/i, 'write the hour from 0 to 23, as in 2027-01-03 22:00'],
  [/:\d\d +[a-z]{2,5}$/i, 'the name of a time zone is ambiguous; write its offset, such as +01:00, or Z'],
];

/**
 * Reads an age, a date, or the seconds or milliseconds since 1970. A date without an offset is in `timeZone`.
 *
 * @throws Error with the reason why the text does not mean exactly one time.
 */
export function parseTime(typed: string, timeZone = Temporal.Now.timeZoneId()): TypedTime {
  const text = typed.trim();
  if (text.length > LENGTH_MAX) throw new Error(`a time must be ${EXAMPLES}`);
  if (text.toLowerCase() === 'now') return { ageMs: 0 };
  if (/^1\d{9}(\d{3})?$/.test(text)) return { dateMs: Number(text.padEnd(13, '0')) };
  const ageSeconds = /(s|min|h|d)$/i.test(text) ? parseAmount(text, 'seconds') : undefined;
  if (ageSeconds !== undefined) return { ageMs: ageSeconds * 1000 };
  const [, day, time, offset] = DATE.exec(text) ?? [];
  if (day === undefined)
    throw new Error(DOUBTS.find(([form]) => form.test(text))?.[1] ?? `a time must be ${EXAMPLES}`);
  const date = checked('the calendar has no such day', () => Temporal.PlainDate.from(day));
  if (time === undefined) return { dateMs: date.toZonedDateTime(timeZone).epochMilliseconds };
  const local = checked('a day has no such time', () =>
    Temporal.PlainDateTime.from(`${day}T${time.replace(/^\d:/, '0$&')}`),
  );
  const zoned =
    offset === undefined
      ? checked(
          'the clocks were changed at this time, so it is skipped or repeated; add an offset such as +01:00',
          () => local.toZonedDateTime(timeZone, { disambiguation: 'reject' }),
        )
      : checked('an offset is written as +01:00, +0100 or +01', () =>
          local.toZonedDateTime(/^[ZU]/i.test(offset) ? 'UTC' : offset),
        );
  return { dateMs: zoned.epochMilliseconds };
}

function checked<Result>(reason: string, read: () => Result): Result {
  try {
    return read();
  } catch (cause) {
    throw new Error(reason, { cause });
  }
}
