import { expect, it } from 'vitest';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { readFilters } from '../../../../../src/common/contract/subscription.js';
import { FilterBarriers } from '../../../../../src/storage/inbox/announce/filter-barriers.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { wholeService } from '../../../../../src/storage/kv/kv.js';
import { to } from '../../../../support/unit/storage/inbox/inbox-calls.js';

const ALL = wholeService(SERVICE.SESSIONS);

/** The clients, given as TENANT/CLIENT, subscribe to their own name and to "all" in one turn. */
function subscribe(...names: string[]) {
  const reads = [];
  const results: Record<string, boolean> = {};
  const barriers = new FilterBarriers(
    { find: () => ({ range: 1 }) },
    {
      request: ({ span, body }, respond) => {
        const reader = new ByteReader(body);
        reads.push({ span, tenant: reader.text(), filters: readFilters(reader), respond });
      },
    },
  );
  for (const name of names) {
    const [tenant, clientId] = name.split('/');
    barriers.whenInEffect(1, { tenant, clientId }, [to(clientId), to('all')], isInEffect => {
      results[name] = isInEffect;
    });
  }
  barriers.flush();
  return { barriers, reads, results };
}

it("a turn's clients of one tenant share a read and its result", () => {
  const { reads, results } = subscribe('acme/a', 'other/b', 'acme/c');
  expect(reads).toMatchObject([
    { tenant: 'acme', filters: ['a', 'all', 'c'] },
    { tenant: 'other', filters: ['b', 'all'] },
  ]);
  reads[0].respond({ boundary: ALL });
  reads[1].respond(undefined);
  expect(results).toEqual({ 'acme/a': true, 'acme/c': true, 'other/b': false });
});

it('a client that a split has moved asks its new range', () => {
  const { barriers, reads, results } = subscribe('acme/a', 'acme/c');
  reads[0].respond({ boundary: reads[0].span });
  expect([results, barriers.isPending]).toEqual([{ 'acme/a': true }, true]);
  barriers.flush();
  expect(reads[1].filters).toEqual(['c', 'all']);
  reads[1].respond({ boundary: ALL });
  expect(results['acme/c']).toBe(true);
});
