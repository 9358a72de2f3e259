import { afterEach, describe, expect, it, vi } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';
import { InboxCoprocessor } from '../../../../src/storage/inbox/inbox.js';
import { STEP_UNITS } from '../../../../src/storage/kv/propose/due-work.js';
import { GATEWAY, GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { attachRequest } from '../../../support/unit/storage/inbox/inbox-calls.js';

const SESSIONS = STEP_UNITS + 100;

afterEach(() => vi.restoreAllMocks());

/** Attaches many clients to the gateway and one to a voter, and notes how many sessions each later command detaches. */
function openFleet() {
  const cluster = new GatewayCluster();
  const { gateway, stores } = cluster;
  cluster.call(OP.INBOX_ATTACH, attachRequest({ clientId: 'c0', nowMs: gateway.nowMs }));
  for (let at = 1; at < SESSIONS; at++)
    gateway.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: `c${at}`, nowMs: gateway.nowMs }));
  stores[0]!.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'other', nowMs: gateway.nowMs }));
  const attached = () => stores.slice(0, GATEWAY).map(one => one.ranges.inbox.localSessions.attached.size);
  const total = () => attached().reduce((sum, count) => sum + count);
  cluster.until(() => total() === 3 * (SESSIONS + 1));
  const detached: number[] = [];
  const { mutate } = InboxCoprocessor.prototype;
  vi.spyOn(InboxCoprocessor.prototype, 'mutate').mockImplementation(function (
    this: InboxCoprocessor,
    ...all
  ) {
    const before = total();
    mutate.apply(this, all);
    detached.push(before - total());
  });
  return { cluster, attached, detached };
}

describe.each<[string, (cluster: GatewayCluster) => void]>([
  [
    'has died',
    cluster => {
      cluster.cutOff.add(GATEWAY);
      cluster.unlisted.add(GATEWAY);
    },
  ],
  ['has restarted', cluster => cluster.restart(GATEWAY)],
])('the sessions of a gateway that %s', (_, lose) => {
  it('are detached in steps', { tags: 'long' }, () => {
    const { cluster, attached, detached } = openFleet();
    lose(cluster);
    cluster.gossip();
    cluster.pass(15_000);
    expect(attached()).toEqual([1, 1, 1]);
    expect(Math.max(...detached)).toBe(STEP_UNITS);
  });
});
