import { beforeEach, expect, it } from 'vitest';
import type { Dates } from '../../../../src/common/base/dates.js';
import { SinkDates } from '../../../../src/integrations/sink/sink-dates.js';

const HOUR = 3_600_000;
let nowMs: number;
let aheadMs: number;
let isReading: boolean;
let saved: Dates | undefined;
let requests: Dates[];
beforeEach(() => {
  [nowMs, aheadMs, isReading, saved, requests] = [1000, 0, false, undefined, []];
});

function open(): SinkDates {
  return new SinkDates(
    { clusterMs: () => nowMs, dateAheadMs: () => aheadMs, monotonicMs: () => nowMs },
    { read: () => saved, isReading: () => isReading, save: dates => requests.push(dates) },
  );
}

it('saves nothing and never waits while the clock is right', () => {
  const dates = open();
  isReading = true;
  expect([dates.update(), dates.timestampOf(2000), requests]).toEqual([true, 2000, []]);
});

it('corrects only the messages that it has not written, and only when a successor would do the same', () => {
  const dates = open();
  dates.timestampOf(2000);
  [nowMs, aheadMs] = [5000, HOUR];
  expect(dates.update()).toBe(false);
  saved = requests.pop();
  for (const sink of [dates, open()]) {
    expect(sink.update()).toBe(true);
    expect([2000, 2001].map(timeMs => sink.timestampOf(timeMs))).toEqual([2000, HOUR + 2001]);
  }
});

it('leaves the messages from before its start alone, because a predecessor may have written them', () => {
  aheadMs = HOUR;
  const dates = open();
  dates.update();
  expect([1000, 1001].map(timeMs => dates.timestampOf(timeMs))).toEqual([1000, HOUR + 1001]);
});

it("does not replace a predecessor's dates that its node has yet to read", () => {
  aheadMs = HOUR;
  open().update();
  const earlier = requests.pop();
  [nowMs, isReading] = [5000, true];
  const dates = open();
  expect(dates.update()).toBe(false);
  [saved, isReading] = [earlier, false];
  expect([dates.update(), dates.timestampOf(2000), requests]).toEqual([true, HOUR + 2000, []]);
});

it('goes on if its dates cannot be saved, and keeps trying', () => {
  const dates = open();
  aheadMs = HOUR;
  const results = [1000, 1500, 2000, 11_000].map(ms => {
    nowMs = ms;
    return [dates.update(), requests.length];
  });
  expect(results.join(' ')).toBe('false,1 false,1 false,2 true,3');
});
