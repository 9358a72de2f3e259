import { expect, it } from 'vitest';
import { MissingBirths, rebirthRequest } from '../../../../src/common/sparkplug/rebirths.js';
import { encode } from '../../../support/unit/common/sparkplug/payloads.js';

it('encodes a request for a rebirth as Eclipse Tahu does', () => {
  const timestamp = 1_800_000_000_123;
  const metrics = [{ name: 'Node Control/Rebirth', timestamp, type: 'Boolean', value: true }];
  expect(rebirthRequest('plant/oven', timestamp + 0.5)).toEqual({
    topic: 'spBv1.0/plant/NCMD/oven',
    payload: encode({ timestamp, metrics }),
  });
});

it('asks ever more rarely for births that do not help', () => {
  const missing = new MissingBirths();
  const asked = [];
  for (let second = 0; second < 300; second++) {
    missing.onMissing('g/e', second * 1_000);
    if (missing.takeDue(second * 1_000, 9).length === 0) continue;
    asked.push(second);
    missing.onSettled('g/e');
  }
  expect(asked).toEqual([1, 31, 91, 211]);
});

it('asks a few edge nodes at a time, a silent one once, and none that was born meanwhile', () => {
  const missing = new MissingBirths();
  for (const edgeNode of 'abcd') missing.onMissing(edgeNode, 0);
  missing.onSettled('b');
  expect([1e3, 2e3, 1e6].map(nowMs => missing.takeDue(nowMs, 2))).toEqual([['a', 'c'], ['d'], []]);
  expect([1e6, 4e6].map(nowMs => missing.list(nowMs))).toEqual([['a', 'c', 'd'], []]);
});
