import { expect, it } from 'vitest';
import { WriteLoad } from '../../../../src/storage/inbox/background/write-load.js';
import { SessionRecord } from '../../../../src/storage/inbox/state/session-record.js';

const sessionOf = (clientId: string, isNew: boolean) =>
  Object.assign(new SessionRecord('default', clientId), { isNew, queueMessages: 1000 });
const [page, device] = [sessionOf('page', true), sessionOf('device', false)];

/** Returns the first second after which each session is to end, in a store that is always busy. */
function endsOf(writesAt: (second: number) => { page: number; device: number; others?: number }) {
  const load = new WriteLoad();
  const ends: Record<string, number> = {};
  for (let second = 1; second <= 70; second++) {
    const writes = writesAt(second);
    for (const one of [page, device]) for (let n = 0; n < writes[one.clientId]; n++) load.note(one);
    for (const { clientId } of load.second(writes.page + writes.device + (writes.others ?? 0), 1))
      ends[clientId] ??= second;
  }
  return ends;
}

it.each([
  ['sessions that were never resumed', { page: 11_000, device: 1000 }, { page: 2 }],
  ['resumed sessions', { page: 1, device: 11_000 }, { page: 2, device: 60 }],
  ['younger sessions', { page: 11_000, device: 0, others: 12_000 }, {}],
  ['other work', { page: 500, device: 500 }, {}],
])("a store's time goes mostly to %s", (_, writes, ends) => {
  expect(endsOf(() => writes)).toEqual(ends);
});

it('bursts that take less than half of the time end no session', () => {
  expect(endsOf(second => ({ page: 0, device: second % 10 < 4 ? 11_000 : 0 }))).toEqual({});
});
