import { expect, it } from 'vitest';
import { OPTION } from '../../../../../src/common/contract/subscription.js';
import { RECENT_MATCH_MIN } from '../../../../../src/storage/inbox/state/recent-matches.js';
import {
  attach,
  insert,
  pull,
  pushed,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';

it('serves a large group by its current sessions and subscriptions, message after message', () => {
  const store = new StoreHarness();
  const join = (clientId: string, options: number) => {
    const { attachment } = attach(store, { clientId, cleanStart: true });
    subscribe(store, attachment, to('t', options));
    pull(store, attachment, 1, 100);
  };
  for (let at = 0; at < RECENT_MATCH_MIN; at++) {
    const { attachment } = attach(store, { clientId: `c${at}` });
    subscribe(store, attachment, to('t'));
  }
  const publish = (qos: number, publisher = '') => {
    store.sent.length = 0;
    insert(store, message('t', 'x', { qos }), { publisher });
    return pushed(store).map(one => `${one.seq} at QoS ${one.qos}`);
  };
  join('last', 2);
  expect([publish(2), publish(2), publish(1)]).toEqual([['1 at QoS 2'], ['2 at QoS 2'], ['3 at QoS 1']]);
  join('last', 2);
  expect([publish(1), publish(2)]).toEqual([['1 at QoS 1'], ['2 at QoS 2']]);
  join('last', 1);
  expect(publish(2)).toEqual(['1 at QoS 1']);
  join('last', 1 | OPTION.NO_LOCAL);
  expect([publish(1), publish(1, 'last'), publish(1)]).toEqual([['1 at QoS 1'], [], ['2 at QoS 1']]);
});
