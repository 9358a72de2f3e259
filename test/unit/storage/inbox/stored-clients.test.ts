import { describe, expect, it } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';
import {
  ClientCounters,
  forgetStoredClients,
  StoredClients,
  storedClientsMemory,
} from '../../../../src/common/contract/stored-clients.js';
import { hashKeys } from '../../../../src/common/topic/hash.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { attachRequest } from '../../../support/unit/storage/inbox/inbox-calls.js';

const KEYS = hashKeys(7);
/** The indexes of the two stores that share the filter. */
const [FIRST, SECOND] = [4, 5];

function open() {
  const memory = storedClientsMemory(2);
  const cluster = new GatewayCluster();
  const counters = [0, 1].map(store => new ClientCounters(memory, KEYS, store));
  for (const own of counters) cluster.add(own);
  cluster.move('a', [FIRST]);
  cluster.gossip();
  const attach = (clientId: string) =>
    cluster.call(OP.INBOX_ATTACH, attachRequest({ clientId, nowMs: cluster.gateway.nowMs }));
  return { memory, cluster, counters, attach, filter: new StoredClients(memory, KEYS) };
}

describe('the filter of stored clients with several stores', () => {
  it('has the sessions of all stores, and no other client unless a store has died', () => {
    const { memory, cluster, attach, filter } = open();
    attach('a');
    attach('z');
    cluster.split('m');
    cluster.move('z', [SECOND]);
    cluster.gossip();
    expect(['a', 'b', 'y', 'z'].filter(id => filter.mayHave(id))).toEqual(['a', 'z']);
    forgetStoredClients(memory, 1);
    expect(filter.mayHave('b')).toBe(true);
  });

  it('misses no session at any step of a move', () => {
    const { cluster, attach, filter } = open();
    attach('a');
    let steps = 0;
    cluster.passes = () => {
      expect(filter.mayHave('a'), `at frame ${++steps}`).toBe(true);
      return true;
    };
    for (const to of [SECOND, FIRST]) cluster.move('a', [to]);
    cluster.gossip();
    expect(steps).toBeGreaterThan(10);
    expect([filter.mayHave('a'), filter.mayHave('b')]).toEqual([true, false]);
  });

  it('is not trusted while a store has a replica that may lag', () => {
    const { cluster, counters, filter } = open();
    cluster.move('a', [FIRST, SECOND]);
    expect(counters[1]!.isComplete).toBe(false);
    expect(filter.mayHave('b')).toBe(true);
  });
});
