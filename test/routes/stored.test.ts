import { beforeEach, describe, expect, it } from 'vitest';
import { OP } from '../../src/contract/contract.js';
import { WANTS } from '../../src/contract/interest.js';
import { STORE_HOST, STORED_PART } from '../../src/contract/routes.js';
import { MatchThread, STORE_PEER, shardRoute } from './route-calls.js';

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

/** Returns for each frame to the first mqtt thread whether it makes the thread forget its answers. */
const told = () =>
  thread
    .confirmChanges()
    .filter(({ peer }) => peer === 1)
    .map(({ forgets }) => forgets);

describe('the filters of stored sessions', () => {
  it('match every topic until the store has reported all of them', () => {
    expect([isStored('a/x'), isStored('other'), isStored('$SYS/x')]).toEqual([true, true, false]);
    thread.store(FIRST, { filter: 'a/+' });
    expect([isStored('a/x'), isStored('other')]).toEqual([true, true]);
    told();
    thread.store(COMPLETE);
    expect(told(), 'all topics are asked for anew').toEqual([true]);
    expect([isStored('a/x'), isStored('other')]).toEqual([true, false]);
    expect(thread.match('a/x', 'another tenant').hosts).toEqual([]);
  });

  it('reach the tables of the mqtt threads when they change', () => {
    thread.store(FIRST | COMPLETE, { filter: 'a' });
    told();
    thread.store(0, { filter: 'b' }, { filter: 'a', wants: 0 });
    expect(told()).toEqual([false]);
    expect([thread.signatureAt(1, 'a'), thread.signatureAt(1, 'b')]).toEqual([[], [1]]);
    expect([isStored('a'), isStored('b')]).toEqual([false, true]);
    thread.store(0, { filter: 'b' });
    expect(told(), 'known before').toEqual([]);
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
    told();
    thread.service.peerLost(STORE_PEER);
    expect(told()).toEqual([true]);
    expect([isStored('a'), isStored('other')]).toEqual([true, true]);
    expect(thread.match('t').routes).toHaveLength(1);
    thread.store(FIRST, { filter: 'b' });
    expect(isStored('other')).toBe(true);
    thread.store(COMPLETE);
    expect([isStored('a'), isStored('b'), isStored('other')]).toEqual([false, true, false]);
  });

  it('are in effect before a SUBACK that follows them', () => {
    thread.store(FIRST | COMPLETE);
    told();
    thread.store(0, { filter: 'a' });
    const callId = thread.askToAdd(1, shardRoute('b', 0));
    thread.service.endTurn();
    const frames = thread.take(OP.ROUTES_CHANGED).filter(({ peer }) => peer === 2);
    expect(thread.signatureAt(2, 'a')).toHaveLength(1);
    expect(thread.reply(callId)).toBeUndefined();
    thread.answer(2, frames[1]!.callId);
    expect(thread.reply(callId)).toBeDefined();
  });
});
