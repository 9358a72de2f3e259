import { expect, it } from 'vitest';
import { LocalGroup } from '../../../../../src/broker/mqtt/message/local-group.js';

/** Returns the numbers of the members that get `count` messages, which arrive `gapMs` apart while no member has capacity. */
function busyPicks(count: number, gapMs: number): number[] {
  const group = new LocalGroup('$share/g/t', 't', 'g', false);
  for (const number of [0, 1, 2, 3]) group.add({ number, qos: 1, subscriber: { hasCapacity: () => false } });
  const pick = (_, at) => (group.pickWithCapacity(1, at * gapMs) ?? group.pickBusy()).number;
  return Array.from({ length: count }, pick);
}

const changesIn = (picks: number[]) => picks.filter((one, at) => at > 0 && one !== picks[at - 1]).length;

it('busy members get equal shares of a fast stream, each many messages in a row', () => {
  const picks = busyPicks(12_000, 1 / 40).slice(8000);
  expect(changesIn(picks)).toBeLessThan(50);
  for (const share of Object.values(Object.groupBy(picks, one => one)))
    expect(Math.abs(share.length - 1000)).toBeLessThanOrEqual(100);
});

it('busy members get the messages of a slow stream one by one', () => {
  expect(changesIn(busyPicks(100, 10))).toBe(99);
});
