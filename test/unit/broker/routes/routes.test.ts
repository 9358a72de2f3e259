import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Classes, ClassTable } from '../../../../src/broker/routes/classes.js';
import { RouteTable } from '../../../../src/broker/routes/route-table.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { WANTS } from '../../../../src/common/contract/interest.js';
import { ROUTE_RESULT, writeRouteChange } from '../../../../src/common/contract/routes.js';
import { cases } from '../../../support/seed.js';
import { KEYS, MatchThread, shardRoute, TENANT } from '../../../support/unit/broker/routes/route-calls.js';

/** The rules of MQTT 5 section 4.7, level by level. */
function matches(filter: string, topic: string): boolean {
  if (topic.startsWith('$') && /^[+#]/.test(filter)) return false;
  const wanted = filter.split('/');
  const levels = topic.split('/');
  for (let i = 0; i < wanted.length; i++) {
    if (wanted[i] === '#') return true;
    if (i >= levels.length) return false;
    if (wanted[i] !== '+' && wanted[i] !== levels[i]) return false;
  }
  return wanted.length === levels.length;
}

describe('routes', () => {
  it('take a shared group at a filter that has none left, and is still announced to other nodes', () => {
    const table = new RouteTable(TENANT, new Classes(new ClassTable(KEYS), () => ''));
    const route = shardRoute('a', 0, { group: 'g', members: 1 });
    table.add(route, 1);
    table.remove(route, true);
    expect(table.add(route, 1)).toBe(ROUTE_RESULT.OK);
  });

  it('are added, replaced, matched and removed', () => {
    const thread = new MatchThread();
    expect(thread.add(shardRoute('a/+', 0), shardRoute('a/#', 1), shardRoute('b', 1))).toEqual([0, 0, 0]);
    expect(thread.match('a/x').routes).toHaveLength(2);
    expect(thread.match('a/x', 'other').routes).toEqual([]);
    const wants = WANTS.LIVE | WANTS.QUEUED;
    expect(thread.add(shardRoute('a/#', 1, { wants }))).toEqual([0]);
    expect(thread.match('a').routes).toEqual([shardRoute('', 1, { wants })]);
    expect(thread.remove(shardRoute('a/#', 1), shardRoute('a/#', 1), shardRoute('x', 0))).toEqual([
      ROUTE_RESULT.OK,
      ROUTE_RESULT.NONE,
      ROUTE_RESULT.NONE,
    ]);
    expect(thread.match('a').routes).toEqual([]);
    expect(thread.service.size).toBe(2);
  });

  it('of one filter are kept apart by group, order and thread', () => {
    const thread = new MatchThread();
    const routes = [
      shardRoute('f', 0),
      shardRoute('f', 1),
      shardRoute('f', 0, { group: 'g', members: 3 }),
      shardRoute('f', 0, { group: 'g', ordered: true, members: 1 }),
      shardRoute('f', 1, { group: 'g', members: 1 }),
      shardRoute('f', 1, { group: 'h', members: 1 }),
    ];
    thread.add(...routes);
    expect(thread.match('f').routes).toHaveLength(routes.length);
    for (const [i, route] of routes.entries()) {
      expect(thread.remove(route)).toEqual([ROUTE_RESULT.OK]);
      expect(thread.match('f').routes).toHaveLength(routes.length - 1 - i);
    }
  });

  it('hold the limit of members in a group', () => {
    const thread = new MatchThread([1, 2], 3);
    const members = (shard: number, count: number, group = 'g') =>
      shardRoute('f', shard, { group, members: count });
    expect(thread.add(members(0, 2))).toEqual([ROUTE_RESULT.OK]);
    expect(thread.add(members(1, 2))).toEqual([ROUTE_RESULT.GROUP_FULL]);
    expect(thread.add(members(1, 1))).toEqual([ROUTE_RESULT.OK]);
    expect(thread.add(members(0, 3))).toEqual([ROUTE_RESULT.GROUP_FULL]);
    expect(thread.add(members(0, 1), members(1, 2))).toEqual([ROUTE_RESULT.OK, ROUTE_RESULT.OK]);
    thread.remove(members(1, 2));
    expect(thread.add(members(0, 3), members(1, 3, 'h'))).toEqual([ROUTE_RESULT.OK, ROUTE_RESULT.OK]);
  });

  it('match as a naive walk over all filters does', async () => {
    const level = fc.constantFrom('a', 'b', '', '$x', 'long-level-name');
    const topic = fc.array(level, { minLength: 1, maxLength: 4 }).map(levels => levels.join('/'));
    const filter = fc
      .tuple(fc.array(fc.oneof(level, fc.constant('+')), { minLength: 1, maxLength: 4 }), fc.boolean())
      .map(([levels, open]) => [...levels, ...(open ? ['#'] : [])].join('/'));
    const step = fc.record({ add: fc.boolean(), filter, shard: fc.nat(2) });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 60 }), fc.array(topic, { maxLength: 10 }), (steps, topics) => {
        const thread = new MatchThread();
        const model = new Set<string>();
        for (const { add, filter: wanted, shard } of steps) {
          const key = `${wanted} ${shard}`;
          if (add) {
            thread.add(shardRoute(wanted, shard));
            model.add(key);
          } else {
            const [result] = thread.remove(shardRoute(wanted, shard));
            expect(result === ROUTE_RESULT.OK).toBe(model.delete(key));
          }
        }
        for (const name of topics) {
          const due = [...model].filter(key => matches(key.slice(0, -2), name));
          const { routes, signature } = thread.match(name);
          expect(routes.map(({ shard }) => `${shard}`).sort()).toEqual(due.map(key => key.slice(-1)).sort());
          expect(thread.signatureAt(2, name)).toEqual(signature);
        }
      }),
      { numRuns: cases(100) },
    );
  });
});

describe('a change of the table', () => {
  it('is confirmed by every other mqtt thread before an add is answered', () => {
    const thread = new MatchThread([1, 2, 3]);
    const callId = thread.askToAdd(1, shardRoute('a/+', 0), shardRoute('b', 0));
    thread.service.endTurn();
    const asked = thread.take(OP.ROUTES_CHANGED);
    expect(asked.map(({ peer, callId: id }) => [peer, id !== 0])).toEqual([
      [1, false],
      [2, true],
      [3, true],
    ]);
    expect(['a/x', 'b', 'c'].map(topic => thread.signatureAt(3, topic))).toEqual([[1], [1], []]);
    expect(thread.reply(callId)).toBeUndefined();
    thread.answer(2, asked[1]!.callId);
    expect(thread.reply(callId)).toBeUndefined();
    thread.answer(3, asked[2]!.callId);
    expect(thread.reply(callId)).toBeDefined();
  });

  it('comes to the requester before its reply', () => {
    const thread = new MatchThread([1]);
    thread.askToAdd(1, shardRoute('a', 0));
    thread.service.endTurn();
    expect(thread.sent.map(({ op }) => op)).toEqual([OP.ROUTES_CHANGED, OP.REPLY]);
  });

  it('is one frame a thread and turn, and all are waited for when several asked', () => {
    const thread = new MatchThread();
    const first = thread.askToAdd(1, shardRoute('a', 0));
    const second = thread.askToAdd(2, shardRoute('b', 1));
    thread.service.endTurn();
    const asked = thread.take(OP.ROUTES_CHANGED);
    expect(asked.map(frame => [frame.peer, frame.callId !== 0])).toEqual([
      [1, true],
      [2, true],
    ]);
    thread.answer(1, asked[0]!.callId);
    expect(thread.reply(first)).toBeUndefined();
    thread.answer(2, asked[1]!.callId);
    expect(thread.reply(first)).toBeDefined();
    expect(thread.reply(second)).toBeDefined();
  });

  it('does not wait for a thread that died, and what led to it goes', () => {
    const thread = new MatchThread();
    thread.add(shardRoute('a', 1), shardRoute('a', 0));
    const callId = thread.askToAdd(1, shardRoute('b', 0));
    thread.service.endTurn();
    expect(thread.reply(callId)).toBeUndefined();
    thread.service.peerLost(2);
    expect(thread.reply(callId)).toBeDefined();
    thread.service.endTurn();
    expect(thread.match('a').routes).toEqual([shardRoute('', 0)]);
    expect(thread.signatureAt(1, 'a')).toEqual(thread.signatureAt(1, 'b'));
  });

  it('is confirmed only after all earlier ones, also if it is empty', () => {
    const thread = new MatchThread();
    const ended: string[] = [];
    thread.askToAdd(1, shardRoute('a', 0));
    thread.service.endTurn();
    for (const name of ['first', 'second']) thread.service.whenApplied(() => ended.push(name));
    expect(ended).toEqual([]);
    thread.confirmChanges();
    expect(ended).toEqual(['first', 'second']);
  });

  it('comes before an answer that depends on it', () => {
    const thread = new MatchThread();
    thread.askToAdd(2, shardRoute('a', 1));
    const { signature } = thread.match('a');
    expect([signature, thread.signatureAt(1, 'a')]).toEqual([[1], [1]]);
  });

  it('that was sent ahead of an answer is still confirmed before the add is answered', () => {
    const thread = new MatchThread();
    const callId = thread.askToAdd(2, shardRoute('a', 1));
    thread.match('a');
    thread.service.endTurn();
    expect(thread.reply(callId)).toBeUndefined();
    thread.confirmChanges();
    expect(thread.reply(callId)).toBeDefined();
  });

  it('is not sent to a new thread, which loads a large table in parts instead', () => {
    const thread = new MatchThread();
    thread.service.peerLost(2);
    const callId = thread.askToAdd(1, ...Array.from({ length: 20_000 }, (_, n) => shardRoute(`d/${n}`, 0)));
    thread.service.endTurn();
    expect(thread.reply(callId)).toBeDefined();
    expect(thread.take(OP.ROUTES_CHANGED).map(({ peer }) => peer)).toEqual([1]);
    expect(thread.load(2)).toBeGreaterThan(1);
    expect(['d/0', 'd/19999', 'd/20000'].map(topic => thread.signatureAt(2, topic))).toEqual([[1], [1], []]);
  });

  it('does not wait for a thread that is not there', () => {
    const thread = new MatchThread();
    thread.absentPeers.add(2);
    const callId = thread.askToAdd(1, shardRoute('b', 0));
    thread.service.endTurn();
    expect(thread.reply(callId)).toBeDefined();
  });

  it('of a removal is not waited for, and there is none when nothing changed', () => {
    const thread = new MatchThread();
    thread.add(shardRoute('a', 0));
    thread.add(shardRoute('a', 0));
    expect(thread.take(OP.ROUTES_CHANGED)).toEqual([]);
    const callId = thread.ask(1, OP.ROUTES_REMOVE, writer =>
      writeRouteChange(writer, TENANT, [shardRoute('a', 0)]),
    );
    thread.service.endTurn();
    expect(thread.confirmChanges().map(({ peer }) => peer)).toEqual([1, 2]);
    expect(thread.signatureAt(2, 'a')).toEqual([]);
    expect(callId).toBeGreaterThan(0);
    thread.remove(shardRoute('a', 0));
    expect(thread.take(OP.ROUTES_CHANGED)).toEqual([]);
  });
});
