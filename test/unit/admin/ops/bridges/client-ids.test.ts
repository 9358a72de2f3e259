import { setImmediate as nextTurn } from 'node:timers/promises';
import { describe, expect, it } from 'vitest';
import { type ClientIdOptions, ClientIds } from '../../../../../src/admin/ops/bridges/client-ids.js';
import { CLIENT_ID } from '../../../../../src/broker/records/definitions.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { ClientsError } from '../../../../../src/common/clients/clients.js';
import { randomFor } from '../../../../support/seed.js';

const ignore = () => undefined;
const LOG = { debug: ignore, info: ignore, warn: ignore, error: ignore };
const random = randomFor('client ids');

function idsOf(records: Records, changed: Partial<ClientIdOptions> = {}): ClientIds {
  return new ClientIds({
    records,
    random,
    origin: 'default',
    keepsRandomId: () => true,
    hasSession: async () => false,
    pause: async () => undefined,
    onChosen: ignore,
    ...changed,
  });
}

/** Returns the id after one attempt to choose it. */
async function idOf(ids: ClientIds): Promise<string | undefined> {
  ids.of('cloud', 'default');
  await nextTurn();
  const id = ids.of('cloud', 'default');
  await nextTurn();
  return id;
}

describe('the client id of a bridge', () => {
  it('differs between two new sites with the same names, and fits into 23 bytes', async () => {
    const [one, other] = await Promise.all([0, 1].map(() => idOf(idsOf(new Records(undefined, LOG)))));
    expect(one).toMatch(/^default\.cloud\.[0-9a-z]{8}$/);
    expect(other).not.toBe(one);
  });

  it('is the same on nodes that choose at once, and under a later name of the node', async () => {
    const records = new Records(undefined, LOG);
    const [one, other] = await Promise.all([idOf(idsOf(records)), idOf(idsOf(records))]);
    const later = await idOf(idsOf(records, { origin: 'renamed', hasSession: async () => true }));
    expect([other, later]).toEqual([one, one]);
  });

  it.each([
    ['has a session of an earlier release', { hasSession: async () => true }],
    ['runs on a node that could forget a random one', { keepsRandomId: () => false }],
  ])('is stored without a random part if the bridge %s', async (_, changed) => {
    const records = new Records(undefined, LOG);
    expect(await idOf(idsOf(records, changed))).toBe('default.cloud');
    expect(await idOf(idsOf(records, { origin: 'renamed' }))).toBe('default.cloud');
  });

  it('is not guessed while the sessions or the format of the cluster are unknown', async () => {
    const records = new Records(undefined, LOG);
    const ids = idsOf(records, {
      hasSession: () => Promise.reject(new ClientsError('unavailable', 'no answer')),
    });
    expect([await idOf(ids), ids.problems.get('cloud')]).toEqual([undefined, 'no answer']);
    expect(await idOf(idsOf(records, { keepsRandomId: () => undefined }))).toBeUndefined();
    expect(records.get(CLIENT_ID, 'cloud')).toBeUndefined();
  });

  it('is not taken for an old one by a node whose copy lacks the record', async () => {
    const [cluster, copy] = [new Records(undefined, LOG), new Records(undefined, LOG)];
    await idOf(idsOf(cluster));
    copy.authority = cluster.authority;
    const ids: ClientIds = idsOf(copy, { hasSession: async () => true });
    expect(await idOf(ids)).toBeUndefined();
  });

  it('lets an existing bridge run on a full disk, and no new one with an id that it would forget', async () => {
    const records = new Records({ initial: new Map(), save: () => Promise.reject(new Error('ENOSPC')) }, LOG);
    expect(await idOf(idsOf(records, { hasSession: async () => true }))).toBe('default.cloud');
    expect(await idOf(idsOf(records))).toBeUndefined();
  });
});
