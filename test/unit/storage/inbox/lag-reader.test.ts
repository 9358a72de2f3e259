import { describe, expect, it } from 'vitest';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import {
  acked,
  attach,
  detach,
  insert,
  subscribe,
  to,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness } from '../../../support/unit/storage/kv/store-harness.js';

const [ONE, OTHER] = ['$share/one/a/#', '$oshare/other/a/#'];

function join(store: StoreHarness, clientId: string, ...filters: string[]): number {
  const { attachment } = attach(store, { clientId });
  subscribe(store, attachment, ...filters.map(filter => to(filter)));
  return attachment;
}

function give(
  store: StoreHarness,
  clientId: string,
  group: string,
  count: number,
  publishedAtMs = 1000,
): void {
  for (let left = count; left > 0; left--)
    insert(store, message('a/b', 'text', { publishedAtMs }), { targets: [{ clientId, group }] });
}

function read(reader) {
  const parts = [...reader.parts()].filter(part => part !== undefined);
  return Object.fromEntries(parts.map(part => [`${part.clientId} ${part.group ?? ''}`.trim(), part]));
}

describe("a store's parts of backlogs", () => {
  it('tell the groups of a queue apart, in all ranges, and have the age of an offline queue', () => {
    const store = new StoreHarness();
    const ann = join(store, 'ann', ONE, OTHER, 'news');
    detach(store, join(store, 'zoe', ONE));
    store.split(SERVICE.SESSIONS, 'acme/m');
    store.pass(200);
    give(store, 'ann', '', 1, 100);
    give(store, 'ann', ONE, 2, 500);
    give(store, 'ann', ONE, 1, 400);
    give(store, 'zoe', ONE, 4, 300);
    const reader = store.ranges.newLagReader();
    expect(read(reader)).toEqual({
      [`ann ${ONE}`]: expect.objectContaining({
        waiting: { messages: 3, bytes: expect.any(Number), oldestAtMs: 400 },
      }),
      [`ann ${OTHER}`]: { tenant: 'acme', group: OTHER, clientId: 'ann', replica: 'leader' },
      [`zoe ${ONE}`]: expect.objectContaining({
        isOffline: true,
        waiting: { messages: 4, bytes: expect.any(Number), oldestAtMs: 300 },
      }),
    });
    acked(store, ann, 4);
    store.pass(200);
    expect(read(reader)[`ann ${ONE}`].waiting).toMatchObject({ messages: 2, oldestAtMs: 500 });
  });

  it('estimate a long mixed queue while messages leave it, and count it once none does', () => {
    const store = new StoreHarness();
    const mixed = join(store, 'mixed', ONE, OTHER);
    join(store, 'pure', ONE);
    give(store, 'mixed', ONE, 150);
    give(store, 'mixed', OTHER, 50, 2000);
    give(store, 'pure', ONE, 200);
    const reader = store.ranges.newLagReader();
    const first = read(reader);
    expect(first[`mixed ${ONE}`].waiting).toMatchObject({ messages: 200, isEstimate: true });
    expect(first[`pure ${ONE}`].waiting).toMatchObject({ messages: 200, isEstimate: undefined });
    acked(store, mixed, 1);
    store.pass(200);
    expect(read(reader)[`mixed ${ONE}`].waiting).toMatchObject({ messages: 199, isEstimate: true });
    give(store, 'mixed', OTHER, 1);
    expect(read(reader)).toMatchObject({
      [`mixed ${ONE}`]: { waiting: { messages: 149, isEstimate: undefined } },
      [`mixed ${OTHER}`]: { waiting: { messages: 51, oldestAtMs: 1000 } },
    });
  });

  it("include long queues and the broker's own sessions, but no short queue", () => {
    const store = new StoreHarness();
    for (const clientId of ['long', 'short', '$bridge/idle']) join(store, clientId, 'news');
    give(store, 'long', '', 100);
    give(store, 'short', '', 99);
    const parts = read(store.ranges.newLagReader());
    expect(Object.keys(parts)).toEqual(['long', '$bridge/idle']);
    expect(parts.long).toMatchObject({ received: 101, waiting: { messages: 100 } });
  });
});
