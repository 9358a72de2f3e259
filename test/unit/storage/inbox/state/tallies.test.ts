import { describe, expect, it } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Tally } from '../../../../../src/storage/inbox/state/tallies.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import {
  attach,
  attachRequest,
  detach,
  insert,
  insertRequest,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const talliesOf = (store: StoreHarness) => store.ranges.inbox.proposer.coprocessors.map(({ tally }) => tally);
const totalsOf = (store: StoreHarness) => talliesOf(store).map(({ total }) => ({ ...total }));

describe('the tally of a range', () => {
  it('has its own sessions by tenant, through splits, merges and restarts', () => {
    const store = new StoreHarness();
    for (const clientId of ['ann', 'max', 'zoe']) {
      const { attachment } = attach(store, { clientId });
      subscribe(store, attachment, to('a'), to(clientId));
      if (clientId === 'max') detach(store, attachment);
    }
    attach(store, { clientId: 'ann', tenant: 'b' });
    insert(store, message('a', 'text'));
    const [whole] = totalsOf(store);
    expect(whole).toMatchObject({ sessions: 4, attached: 3, subscriptions: 6, messages: 3 });
    store.split(SERVICE.SESSIONS, `${TENANT}/m`);
    store.pass(200);
    attach(store, { clientId: 'zoe', cleanStart: true, expirySeconds: 0 });
    const bytes = whole.bytes / 3;
    const none = { ...new Tally() };
    expect(totalsOf(store)).toEqual([
      { ...none, sessions: 1, attached: 1, subscriptions: 2, messages: 1, bytes },
      { ...none, sessions: 2, attached: 1, subscriptions: 2, messages: 1, bytes },
    ]);
    expect(talliesOf(store).map(({ byTenant }) => [...byTenant.keys()])).toEqual([[TENANT], [TENANT, 'b']]);
    store.merge(SERVICE.SESSIONS);
    store.pass(1000);
    const merged = [{ ...none, sessions: 3, attached: 2, subscriptions: 4, messages: 2, bytes: 2 * bytes }];
    expect(totalsOf(store)).toEqual(merged);
    expect(totalsOf(store.restarted())).toMatchObject([{ sessions: 3, subscriptions: 4, messages: 2 }]);
  });

  it('is exact although sessions change while it is counted', { tags: 'long' }, () => {
    const store = new StoreHarness();
    const create = (clientId: string) =>
      store.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId, nowMs: store.nowMs }));
    for (let at = 0; at < 2_500; at++) create(`m${at}`);
    for (const clientId of ['a', 'x']) subscribe(store, attach(store, { clientId }).attachment, to('t'));
    const [tally] = talliesOf(store);
    store.ranges.inbox.memory.tallies.recount(tally, store.ranges.inbox.proposer.ranges[0].heldBoundary);
    store.turn();
    for (const clientId of ['b', 'y']) create(clientId);
    store.ask(1, OP.INBOX_INSERT, insertRequest(message('t', 'text')));
    store.turn();
    expect([tally.isExact, store.ranges.inbox.memory.messages]).toEqual([false, 2]);
    store.settle();
    expect(tally.total).toMatchObject({ sessions: 2_504, attached: 2_504, subscriptions: 2, messages: 2 });
  });
});
