import { beforeEach, describe, expect, it } from 'vitest';
import { OP } from '../../src/contract/contract.js';
import { WANTS } from '../../src/contract/interest.js';
import { STORE_HOST, STORED_PART } from '../../src/contract/routes.js';
import { filtersOf, MatchThread, STORE_PEER, shardRoute } from './route-calls.js';

const { FIRST, COMPLETE } = STORED_PART;

let thread: MatchThread;
beforeEach(() => {
  thread = new MatchThread();
});

const isStored = (topic: string) =>
  thread.match(topic).hosts.some(({ host, wants, group }) => {
    expect(host).toBe(STORE_HOST);
    return group === '' && wants === WANTS.STORED;
  });

const invalidated = () =>
  thread
    .answerInvalidations()
    .filter(({ peer }) => peer === 1)
    .map(filtersOf);

describe('the filters of stored sessions', () => {
  it('match every topic until the store has reported all of them', () => {
    expect([isStored('a/x'), isStored('other'), isStored('$SYS/x')]).toEqual([true, true, false]);
    thread.store(FIRST, { filter: 'a/+' });
    expect([isStored('a/x'), isStored('other')]).toEqual([true, true]);
    invalidated();
    thread.store(COMPLETE);
    expect(invalidated(), 'all topics are asked for anew').toEqual([[]]);
    expect([isStored('a/x'), isStored('other')]).toEqual([true, false]);
    expect(thread.match('a/x', 'another tenant').hosts).toEqual([]);
  });

  it('invalidate the cached topics when they change', () => {
    thread.store(FIRST | COMPLETE, { filter: 'a' });
    invalidated();
    thread.store(0, { filter: 'b' }, { filter: 'a', wants: 0 });
    expect(invalidated()).toEqual([['b', 'a']]);
    expect([isStored('a'), isStored('b')]).toEqual([false, true]);
    thread.store(0, { filter: 'b' });
    expect(invalidated(), 'known before').toEqual([]);
  });

  it('include shared groups', () => {
    thread.store(FIRST | COMPLETE, { filter: 'a', group: 'g', ordered: true });
    expect(thread.match('a').hosts).toMatchObject([
      { host: STORE_HOST, group: 'g', filter: 'a', ordered: true },
    ]);
    expect(isStored('a')).toBe(false);
  });

  it('keep their shared groups while the store resends everything', () => {
    const groups = () => thread.match('a').hosts.filter(({ group }) => group !== '');
    thread.store(FIRST | COMPLETE, { filter: 'a', group: 'g' });
    thread.store(FIRST);
    expect(groups()).toHaveLength(1);
    thread.store(COMPLETE);
    expect(groups()).toEqual([]);
  });

  it('match every topic again after the store died, until its replacement has reported', () => {
    thread.store(FIRST | COMPLETE, { filter: 'a' });
    thread.add(shardRoute('t', 0));
    invalidated();
    thread.service.peerLost(STORE_PEER);
    expect(invalidated()).toEqual([[]]);
    expect([isStored('a'), isStored('other')]).toEqual([true, true]);
    expect(thread.match('t').routes).toHaveLength(1);
    thread.store(FIRST, { filter: 'b' });
    expect(isStored('other')).toBe(true);
    thread.store(COMPLETE);
    expect([isStored('a'), isStored('b'), isStored('other')]).toEqual([false, true, false]);
  });

  it('are in effect before a SUBACK that follows them', () => {
    thread.store(FIRST | COMPLETE);
    invalidated();
    thread.store(0, { filter: 'a' });
    const callId = thread.askToAdd(1, shardRoute('b', 0));
    thread.service.endTurn();
    const told = thread.take(OP.ROUTES_INVALIDATE).filter(({ peer }) => peer === 2);
    expect(told.map(filtersOf)).toEqual([['a'], ['b']]);
    expect(thread.reply(callId)).toBeUndefined();
    thread.answer(2, told[1]!.callId);
    expect(thread.reply(callId)).toBeDefined();
  });
});
