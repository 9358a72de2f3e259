import { expect, it } from 'vitest';
import { OPTION } from '../../../../../src/common/contract/subscription.js';
import { hashKeys } from '../../../../../src/common/topic/hash.js';
import { InboxKeys } from '../../../../../src/storage/inbox/format/keys.js';
import { EVERYBODY } from '../../../../../src/storage/inbox/format/message-commands.js';
import { clientsIn } from '../../../../../src/storage/inbox/state/subscriber-chunks.js';
import { Subscribers } from '../../../../../src/storage/inbox/state/subscribers.js';
import { copyOf } from '../../../../../src/storage/kv/keys.js';
import { contains } from '../../../../../src/storage/kv/kv.js';
import { randomFor } from '../../../../support/seed.js';

const CLIENTS = 6000;
const FILTERS = ['a/b', 'a/+', '#', '$a/#', 'other'];

function insertOf(topic: string) {
  const bytes = Buffer.from(topic);
  return { bytes, topic, publisher: '', message: { qos: 2, topicStart: 0, topicEnd: bytes.length } };
}

it('matches the current subscribers in each chunk, although subscriptions change between chunks', {
  tags: 'long',
}, () => {
  const random = randomFor('subscriber chunks');
  const subscribers = new Subscribers(hashKeys(1));
  const change = (kind: 'add' | 'remove') => {
    const [client, filter] = [random.below(CLIENTS), random.pick(FILTERS)];
    // A client has at most one subscription to a filter.
    const options = 1 + ((client + filter.length) % 2);
    subscribers[kind](`c${client}`, { filter, options, subscriptionId: 0 });
  };
  const names = wanted => wanted.map(({ clientId, qos }) => `${clientId} ${qos}`).sort();
  for (let left = 3 * CLIENTS; left > 0; left--) change('add');
  const bounds = ['', ...subscribers.chunkBounds('a/b', 700), ''];
  expect(bounds.length).toBeGreaterThan(10);
  for (const [at, to] of bounds.slice(1).entries()) {
    const from = bounds[at];
    for (const insert of ['a/b', '$a/b'].map(insertOf)) {
      const all = subscribers.match(insert, EVERYBODY, true, id => id >= from && (to === '' || id < to));
      expect(names(subscribers.match(insert, { from, to }, true))).toEqual(names(all));
    }
    for (let left = 2000; left > 0; left--) change(random.pick(['add', 'remove']));
  }
});

it('gives own copies in the same order on every replica, and none below their range version', () => {
  const subscriptions = ['a/b', 'a/+', '#'].map((filter, at) => ({
    filter,
    options: 1 | OPTION.OWN_COPY,
    subscriptionId: 3 - at,
  }));
  for (const [seed, order] of [subscriptions, subscriptions.toReversed()].entries()) {
    const subscribers = new Subscribers(hashKeys(seed));
    for (const subscription of order) subscribers.add('c', subscription);
    const idsOf = hasCopies =>
      subscribers.match(insertOf('a/b'), EVERYBODY, hasCopies).map(({ ids }) => ids.toSorted());
    expect(idsOf(true)).toEqual([[1], [2], [3]]);
    expect(idsOf(false)).toEqual([[1, 2, 3]]);
  }
});

it('tests whether a client lies in a span as its key does', () => {
  const keys = new InboxKeys();
  const ids = ['', 'a', 'a\0', 'ab', 'm', 'z\u{1f41f}', 'z\uff21', '\u00e9'];
  const { start, end } = keys.ofTenant('acme');
  const edges = [keys.ofTenant('abc').start, start, end, ...ids.map(id => copyOf(keys.client('acme', id)))];
  // The first few clients are tested in another way than the rest.
  ids.push(...ids);
  for (const span of edges.flatMap(start => edges.map(end => ({ start, end }))))
    expect(ids.filter(clientsIn('acme', span))).toEqual(
      ids.filter(id => contains(span, keys.client('acme', id))),
    );
});
