import { expect, it, vi } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { READ } from '../../../../../src/storage/inbox/format/read-kinds.js';
import { GATEWAY, GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { attachRequest, readAttachReply } from '../../../../support/unit/storage/inbox/inbox-calls.js';

/** Starts these clients clean in one turn, and returns the number of READs that the gateway has needed. */
function startClean(cluster: GatewayCluster, clientIds: readonly string[]): number {
  const { gateway } = cluster;
  const request = vi.spyOn(gateway.ranges.reads, 'request');
  const calls = clientIds.map(clientId =>
    gateway.ask(
      1,
      OP.INBOX_ATTACH,
      attachRequest({ clientId, cleanStart: true, expirySeconds: 0, nowMs: gateway.nowMs }),
    ),
  );
  for (const call of calls) expect(readAttachReply(cluster.reply(call)).status).toBe(STATUS.OK);
  return request.mock.calls.filter(([{ kind }]) => kind === READ.CLIENTS).length;
}

function hasSession(cluster: GatewayCluster, clientId: string): boolean {
  const request = attachRequest({ clientId, nowMs: cluster.gateway.nowMs });
  return readAttachReply(cluster.call(OP.INBOX_ATTACH, request)).sessionPresent;
}

it.each([
  ['one READ for each range', true, 2],
  ['another READ for a client whose range has split unnoticed', false, 3],
])('ends the stored sessions among the clean starts of a turn, with %s', (_name, isTold, reads) => {
  const cluster = new GatewayCluster();
  const stored = ['ann', 'tom', 'zoe'];
  for (const clientId of stored) cluster.connect(clientId, 't');
  cluster.passes = (_from, to) => to !== GATEWAY;
  cluster.split('m');
  cluster.passes = () => true;
  if (isTold) cluster.gossip();
  expect(startClean(cluster, ['bob', 'ann', 'uma', 'zoe'])).toBe(reads);
  expect(stored.map(clientId => hasSession(cluster, clientId))).toEqual([false, true, false]);
});

it('divides long client ids among several READs', () => {
  const cluster = new GatewayCluster();
  cluster.connect('ann', 't');
  const long = Array.from({ length: 40 }, (_, at) => String(at).padEnd(1000, 'x'));
  expect(startClean(cluster, [...long, 'ann'])).toBe(2);
  expect(hasSession(cluster, 'ann')).toBe(false);
});
