import { expect, it } from 'vitest';
import { parseTime } from '../../../../src/integrations/archive/io/typed-times.js';
import { fixRange, pastDateOf } from '../../../../src/integrations/archive/ranges.js';

const ZONE = 'Europe/Berlin';
const EVENING = '2027-01-03T21:00:00.000Z';
const PRECISE = '2027-01-03T21:00:00.118Z';

it.each([
  ['2027-01-03', '2027-01-02T23:00:00.000Z'],
  [' 2027-01-03  22:00 ', EVENING],
  ['2027-07-03t8:00', '2027-07-03T06:00:00.000Z'],
  ['2027-01-03T23:00+02:00', EVENING],
  ['2027-01-03T22:00:00+0100', EVENING],
  ['2027-01-03 21:00:00 UTC', EVENING],
  ['2027-01-03 22:00:00.118+01', PRECISE],
  ['2027-01-03 21:00:00.118000+00:00', PRECISE],
  ['2027-01-03T22:00:00,118604900+01:00', PRECISE],
  ['20270103T210000.118Z', PRECISE],
  [String(Date.parse(PRECISE)), PRECISE],
  [String(Date.parse(EVENING) / 1000), EVENING],
  ['2027-10-31 02:30+01:00', '2027-10-31T01:30:00.000Z'],
])('reads %j as %s', (text, date) => {
  expect(parseTime(text, ZONE)).toEqual({ dateMs: Date.parse(date) });
});

it('reads ages, and a day that does not begin at midnight', () => {
  expect(['now', '1.5 h'].map(text => parseTime(text))).toEqual([{ ageMs: 0 }, { ageMs: 5_400_000 }]);
  expect(parseTime('2024-09-08', 'America/Santiago')).toEqual({ dateMs: Date.UTC(2024, 8, 8, 4) });
});

it.each([
  ['6m', 'minutes or months'],
  ['12', 'needs a unit'],
  ['2027-02-30', 'no such day'],
  ['2027-01-03T25:00', 'no such time'],
  ['2027-01-03 22:00+25', 'an offset is written'],
  ['03.01.2027', 'order of day and month'],
  ['22:40', 'needs its date'],
  ['2027-01-03 8:00 pm', 'from 0 to 23'],
  ['2027-01-03 22:00 CST', 'time zone is ambiguous'],
  ['2027-03-28 02:30', 'skipped or repeated'],
  ['2027-10-31 02:30', 'skipped or repeated'],
  ['2027-01-03T22:00[Asia/Tokyo]', 'a time must be'],
  ['', 'a time must be'],
])('refuses %j with its cause', (text, cause) => {
  expect(() => parseTime(text, ZONE)).toThrow(cause);
});

it("ends a range at the node's present, unless that would hide messages with later dates", () => {
  const present = { nowMs: 1000, nodes: [{ newestMs: 900 }, {}] };
  expect(fixRange({ ageMs: 300 }, { dateMs: 5000 }, present)).toEqual({ fromMs: 700, toMs: 1000 });
  expect(fixRange({ ageMs: 2000 }, { ageMs: 1 }, present)).toEqual({ fromMs: 0, toMs: 999 });
  expect(fixRange(undefined, undefined, { ...present, nodes: [{ newestMs: 3000 }] }).toMs).toBe(3001);
  expect(pastDateOf({ dateMs: 5000 }, 1000)).toBe(1000);
});
