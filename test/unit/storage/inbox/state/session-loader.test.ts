import { describe, expect, it } from 'vitest';
import { keyOf, keyWords } from '../../../../../src/admin/ops/storage/ranges.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { ClientSample } from '../../../../../src/storage/inbox/state/client-sample.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import {
  attach,
  attachRequest,
  detach,
  insert,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const ALL = wholeService(SERVICE.SESSIONS);
const from = (words: string) => ({ start: keyOf(SERVICE.SESSIONS, words), end: ALL.end });

function memoryOf({ ranges }: StoreHarness) {
  const { count, messages, attached, tenantStates, firedWills } = ranges.inbox.memory;
  const tenants = [...tenantStates.values()].map(({ tenant, subscribers, deadlines }) => ({
    tenant,
    subscribers: subscribers?.clientsOf('t', 100)?.sort(),
    hasDeadlines: deadlines.size > 0,
  }));
  return { count, messages, attached: attached.size, wills: firedWills.size, tenants };
}

/** Repeats a step in transactions of its own until it is done, and returns their number. */
function turnsOf({ engine }: StoreHarness, step: (writer) => boolean): number {
  let [turns, isDone] = [0, false];
  for (; !isDone; turns++)
    engine.write(
      writer => {
        isDone = step(writer);
      },
      () => undefined,
    );
  return turns;
}

describe('the sessions in memory', () => {
  it('are forgotten and read by boundary in slices, and the rest of their tenant stays', {
    tags: 'long',
  }, () => {
    const store = new StoreHarness();
    const { loader } = store.ranges.inbox.memory;
    for (let at = 0; at < 2_500; at++)
      store.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: `n${at}`, nowMs: store.nowMs }));
    for (const clientId of ['ann', 'zoe']) {
      const { attachment } = attach(store, { clientId });
      subscribe(store, attachment, to('t'));
      if (clientId === 'zoe') detach(store, attachment, { expirySeconds: 60 });
    }
    attach(store, { clientId: 'bob', tenant: 'other' });
    insert(store, message('t', 'text'));
    const whole = memoryOf(store);
    expect(whole).toMatchObject({ count: 2_503, messages: 2, tenants: [{ hasDeadlines: true }, {}] });

    expect(turnsOf(store, writer => loader.release(from(`${TENANT}/m`), writer))).toBe(3);
    const left = [{ tenant: TENANT, subscribers: ['ann'], hasDeadlines: false }];
    expect(memoryOf(store)).toEqual({ count: 1, messages: 1, attached: 1, wills: 0, tenants: left });
    // A session that was cached now would be stale when its range returns.
    expect(store.ranges.inbox.memory.load(TENANT, 'zoe', store.engine)).toBeUndefined();

    expect(turnsOf(store, writer => loader.load(ALL, writer))).toBe(3);
    expect(memoryOf(store)).toEqual(whole);
  });
});

describe('the sample of clients', () => {
  it('finds the middle of a small range among very many sessions, and follows their ends', () => {
    const sample = new ClientSample();
    const clientOf = (number: number) => ({ tenant: 'a', clientId: String(number).padStart(6, '0') });
    const middleOf = (start: string) => Number(keyWords(sample.medianOf(from(start))!).slice(2));
    for (let number = 0; number < 50_000; number++) sample.add(clientOf(number));
    expect(Math.abs(middleOf('a') - 25_000)).toBeLessThan(1_500);
    expect(Math.abs(middleOf('a/040000') - 45_000)).toBeLessThan(600);
    for (let number = 0; number < 30_000; number++) sample.remove(clientOf(number));
    expect(Math.abs(middleOf('a') - 40_000)).toBeLessThan(1_000);
    expect(sample.medianOf(from('b'))).toBeUndefined();
  });
});
