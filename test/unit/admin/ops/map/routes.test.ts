import { beforeEach, describe, expect, it } from 'vitest';
import { mapRoutes } from '../../../../../src/admin/ops/map/routes.js';
import type { MapAccess } from '../../../../../src/admin/ops/storage/map-access.js';
import { examineKv } from '../../../../../src/admin/ops/storage/ranges-probe.js';
import { rpcFailure } from '../../../../../src/cluster/rpc/failure.js';
import {
  encodeReplica,
  encodeStore,
  replicaKey,
  storeKey,
} from '../../../../../src/storage/kv/balance/status-codec.js';
import { StoreStatuses } from '../../../../../src/storage/kv/balance/store-statuses.js';
import type { CallSink } from '../../../../../src/storage/kv/client/client.js';
import { CALL_KIND } from '../../../../../src/storage/kv/client/client.js';
import { call } from '../../../../support/unit/admin/api/calls.js';
import { pictureOf } from '../../../../support/unit/admin/ops/storage/stores.js';
import { OneRange } from '../../../../support/unit/storage/kv/map/map-model.js';

const CLOCK = { wallMs: () => 1_234, monotonicMs: () => 5_000 };

/** A map of one range, which answers or does not. */
class Access implements MapAccess {
  readonly range = new OneRange(7);
  /** Overrides the outcome of the following calls. */
  end: ((sink: CallSink) => void) | undefined;
  isFull = false;
  /** Changes are applied, but their results are lost. */
  losesResults = false;
  readonly asked: number[] = [];

  call(ask: number, key: Uint8Array, body: Uint8Array, _timeoutMs: number, sink: CallSink): boolean {
    if (this.isFull) return false;
    this.asked.push(ask);
    expect(key[0]).toBe(0x6d);
    const { end, range } = this;
    queueMicrotask(() => {
      if (end !== undefined) end(sink);
      else if (ask !== CALL_KIND.MUTATE) sink.done(range.ask(body));
      else {
        const result = range.tell(body);
        sink.done(this.losesResults ? undefined : result);
      }
    });
    return true;
  }
}

let access: Access;
beforeEach(() => {
  access = new Access();
});

async function ask(word: string, body: object): Promise<readonly [number, Record<string, unknown>]> {
  const routes = mapRoutes({ groups: new Map([['', { access }]]), env: { clock: CLOCK } } as never);
  const { status, body: answer } = await call(routes, `POST /kv/map/${word}`, { body });
  return [status, answer as Record<string, unknown>];
}

const value = Buffer.from('näher').toString('base64');

describe('the map, at the administration port', () => {
  it('stores, returns and removes values', async () => {
    expect(await ask('get', { key: 'a' })).toEqual([200, { outcome: 'absent' }]);
    expect(await ask('put', { key: 'a', value })).toEqual([200, { outcome: 'done', revision: 1 }]);
    const found = { outcome: 'found', revision: 1, modifiedAtMs: 1_234, value };
    expect(await ask('get', { key: 'a' })).toEqual([200, found]);
    expect(await ask('delete', { key: 'a' })).toEqual([200, { outcome: 'done', revision: 1 }]);
    expect(await ask('delete', { key: 'a' })).toEqual([200, { outcome: 'done', revision: 0 }]);
  });

  it('applies a change only if the key has the expected revision', async () => {
    const absent = { key: 'a', value, expected: 0 };
    expect(await ask('put', absent)).toMatchObject([200, { outcome: 'done' }]);
    expect(await ask('put', absent)).toMatchObject([
      200,
      { outcome: 'not-done', why: expect.stringContaining('revision 1 now') },
    ]);
    const gone = { outcome: 'not-done', why: 'the key is not there' };
    expect(await ask('delete', { key: 'b', expected: 5 })).toEqual([200, gone]);
  });

  it('lists, and says whether there is more', async () => {
    for (const key of ['a/1', 'a/2', 'a/3', 'b']) await ask('put', { key, value });
    const keys = async (body: object) => {
      const [, { entries, more }] = await ask('list', body);
      return [(entries as { key: string }[]).map(({ key }) => key).join(), more];
    };
    expect(await keys({})).toEqual(['a/1,a/2,a/3,b', false]);
    expect(await keys({ prefix: 'a/', entriesMax: 2 })).toEqual(['a/1,a/2', true]);
    expect(await keys({ prefix: 'a/', after: 'a/2' })).toEqual(['a/3', false]);
  });

  it('reports a change whose result was lost as done only if it cannot have been refused', async () => {
    const outcome = async (word: string, body: object) => (await ask(word, body))[1].outcome;
    access.losesResults = true;
    expect(await ask('put', { key: 'a', value })).toEqual([200, { outcome: 'done', revision: null }]);
    expect(await outcome('put', { key: 'a', value, expected: 0 })).toBe('unknown');
    expect(await outcome('delete', { key: 'a', expected: 7 })).toBe('unknown');
    expect(await outcome('delete', { key: 'a' })).toBe('done');
    // The put is not applied, as in a full map.
    access.end = sink => {
      access.end = undefined;
      sink.done(undefined);
    };
    expect(await outcome('put', { key: 'a', value })).toBe('unknown');
  });

  it('reports the outcome of a call that was not answered', async () => {
    access.end = sink => sink.notDone('deadline');
    expect(await ask('put', { key: 'a', value })).toMatchObject([
      200,
      { outcome: 'not-done', why: expect.stringContaining('in time') },
    ]);
    expect(await ask('get', { key: 'a' })).toMatchObject([200, { outcome: 'not-done' }]);
    expect(await ask('list', {})).toMatchObject([200, { outcome: 'not-done' }]);
    access.end = sink => sink.unknown();
    expect(await ask('delete', { key: 'a' })).toMatchObject([
      200,
      { outcome: 'unknown', why: expect.stringContaining('may have been applied') },
    ]);
    access.end = sink => sink.done(Uint8Array.of(99, 99));
    expect(await ask('put', { key: 'a', value })).toMatchObject([
      200,
      { outcome: 'not-done', why: expect.stringContaining('invalid answer') },
    ]);
    access.isFull = true;
    expect(await ask('get', { key: 'a' })).toMatchObject([
      200,
      { outcome: 'not-done', why: expect.stringContaining('too many') },
    ]);
  });

  it.each([
    ['get', { key: '' }, 'not be empty'],
    ['get', { key: 7 }, 'key: must be a text'],
    ['put', { key: 'k'.repeat(513), value }, 'at most 512 bytes'],
    ['put', { key: 'a' }, 'value: is missing'],
    ['put', { key: 'a', value, expected: -1 }, 'expected: must be at least 0'],
    ['delete', { key: 'a', expected: 'x' }, 'expected: must be a number'],
    ['get', { key: 'a', timeoutMs: 60_000 }, 'timeoutMs'],
    ['list', { prefix: 7 }, 'prefix'],
    ['list', { entriesMax: 0 }, 'entriesMax'],
    ['list', { after: '' }, 'not be empty'],
  ])('%s refuses %o', async (word, body, why) => {
    expect(await ask(word, body)).toEqual([400, { error: expect.stringContaining(why) }]);
    expect(access.asked).toEqual([]);
  });

  it('refuses a value that is too long', async () => {
    const long = Buffer.alloc(65_537).toString('base64');
    expect(await ask('put', { key: 'a', value: long })).toMatchObject([
      413,
      { error: expect.stringContaining('65536') },
    ]);
  });
});

describe('the doctor', () => {
  const kv = (isEmpty: boolean) => {
    const { stores } = pictureOf(1, [{ id: 40, stores: [1], more: { isEmpty } }]);
    const statuses = new StoreStatuses(CLOCK);
    const { replicas, ...account } = stores[0]!;
    statuses.applyEntry(
      storeKey(1),
      encodeStore({ ...account, host: 71, services: [0x6d], draining: false }),
    );
    for (const replica of replicas) statuses.applyEntry(replicaKey(1, replica.range), encodeReplica(replica));
    statuses.setHosts(new Set([71]));
    return {
      statuses,
      access,
      ownStores: [1],
      bootstrappedServices: new Set<number>(),
      steer: async () => rpcFailure('unavailable', ''),
      publish: () => undefined,
    };
  };

  it('probes a used range with a write that changes nothing', async () => {
    await ask('put', { key: 'a', value });
    access.asked.length = 0;
    const found = await examineKv(kv(false), CLOCK);
    expect(access.asked).toEqual([CALL_KIND.MUTATE]);
    expect(found.map(({ severity }) => severity)).toEqual(['note']);
    expect((await ask('list', {}))[1]).toMatchObject({ entries: [{ key: 'a', revision: 1 }] });
  });

  it('probes an empty range with a read, so that an empty duplicate can still be removed', async () => {
    await examineKv(kv(true), CLOCK);
    expect(access.asked).toEqual([CALL_KIND.QUERY]);
  });

  it('reports a write that was not accepted', async () => {
    access.end = sink => sink.unknown();
    const [first] = await examineKv(kv(false), CLOCK);
    expect(first).toMatchObject({ severity: 'wrong', what: expect.stringContaining('accepts no writes') });
  });

  it('reports nothing on a node without a cluster', async () => {
    expect(await examineKv({ ...kv(false), access: undefined }, CLOCK)).toEqual([]);
  });
});

describe('the map of a node without a cluster', () => {
  it('is refused, with advice on joining a cluster', async () => {
    const routes = mapRoutes({ groups: new Map([['', {}]]), env: { clock: CLOCK } } as never);
    const bodies = { get: { key: 'a' }, put: { key: 'a', value: '' }, delete: { key: 'a' }, list: {} };
    for (const [word, body] of Object.entries(bodies))
      expect(await call(routes, `POST /kv/map/${word}`, { body })).toMatchObject({
        status: 409,
        body: { error: expect.stringContaining('cluster.seeds') },
      });
  });
});
