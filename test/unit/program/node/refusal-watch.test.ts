import { expect, it } from 'vitest';
import { PRESSURE } from '../../../../src/common/base/memory-pressure.js';
import { type AdmissionSample, RefusalWatch } from '../../../../src/program/node/refusal-watch.js';

const WELL = { pressure: PRESSURE.NO_BUFFERING, connectionsMax: 10, listeners: [{ open: 9 }] };
const SHORT = { pressure: PRESSURE.NO_CONNECTIONS };
const FULL_LISTENER = { open: 2, connectionsMax: 2 };

function reasons(...samples: Partial<AdmissionSample>[]): (string | undefined)[] {
  const watch = new RefusalWatch();
  return samples.map(sample => {
    watch.sample({ ...WELL, ...sample });
    return watch.reason;
  });
}

it.each([
  [SHORT, 'short of memory'],
  [{ lacksDescriptors: true }, 'no file descriptors'],
  [{ listeners: [{ open: 4 }, { open: 6 }] }, 'limit of 10 connections'],
  [{ listeners: [FULL_LISTENER] }, 'each listener'],
  [{ listeners: [FULL_LISTENER, { open: 0 }] }, undefined],
  [{ ...SHORT, listeners: [] }, undefined],
  [{}, undefined],
])('a node that stays at %j refuses clients: %s', (sample, words) => {
  expect(reasons(sample, sample)).toEqual([undefined, words && expect.stringContaining(words)]);
});

it('a node counts as refusing until it has had room for ten samples in a row', () => {
  const found = reasons(SHORT, SHORT, {}, SHORT, ...Array(10).fill({}));
  expect(found.map(reason => Number(reason !== undefined)).join('')).toBe('01111111111110');
});
