import { expect, it } from 'vitest';
import { Dates, Onset } from '../../../../src/common/base/dates.js';

/** The clock has stepped forward by 5,000 at the time 1,000, and back by 5,500 at the time 2,000. */
const DATES = new Dates().changedFrom(1000, 5000).changedFrom(2000, -500);

it('gives each time the offset of its period', () => {
  expect([999, 1000, 1999, 2000].map(timeMs => DATES.dateOf(timeMs))).toEqual([999, 6000, 6999, 1500]);
});

it('converts a date to a time before which all dates are earlier', () => {
  expect([500, 3000, 6500, 8000].map(dateMs => DATES.timeOf(dateMs))).toEqual([500, 1000, 1500, 8500]);
});

it('replaces the later periods, and keeps a bounded number', () => {
  expect(DATES.changedFrom(1500, 5000).periods).toEqual(DATES.periods.slice(0, 2));
  let dates = new Dates();
  for (let step = 1; step <= 1000; step++) dates = dates.changedFrom(step, step);
  expect([dates.periods.length, dates.aheadMs]).toEqual([64, 1000]);
});

it('converts the times in a report, and no duration', () => {
  const report = {
    atMs: 1000,
    items: [{ connectedAtMs: 2000, delayMs: 1000, endedAtMs: undefined }],
    next: null,
  };
  expect(DATES.within(report)).toEqual({
    ...report,
    atMs: 6000,
    items: [{ connectedAtMs: 1500, delayMs: 1000 }],
  });
});

it.each([[null], [{}], [[[1]]], [[[1, '2']]]])('refuses the periods %j', json => {
  expect(Dates.from(json)).toBeUndefined();
});

it('keeps the age of a condition true when the wall clock steps, and its date steady otherwise', () => {
  let [wallMs, monotonicMs] = [1000, 0];
  const onset = new Onset({ wallMs: () => wallMs, monotonicMs: () => monotonicMs });
  [wallMs, monotonicMs] = [6001, 5000];
  expect(onset.dateMs).toBe(1000);
  wallMs += 60_000;
  expect(wallMs - onset.dateMs).toBe(5000);
});
