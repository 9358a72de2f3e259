import { expect, it } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { GATEWAY, GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  type Attach,
  attachRequest,
  readAttachReply,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';

function ask(cluster: GatewayCluster, request: Partial<Attach>): number {
  const write = attachRequest({ clientId: 'pump', nowMs: cluster.gateway.nowMs, ...request });
  return cluster.gateway.ask(1, OP.INBOX_ATTACH, write);
}

const statusOf = (cluster: GatewayCluster, request: Partial<Attach>) =>
  cluster.reply(ask(cluster, request)).u8();

it.each([
  ['ends the session of its own user', 'ann', false],
  ["keeps another user's session", 'bob', true],
  ["keeps a user's session if its client is anonymous", '', true],
])('a Clean Start that was admitted without a quorum %s', (_name, owner, isKept) => {
  const cluster = new GatewayCluster();
  expect(statusOf(cluster, { owner: 'ann' })).toBe(STATUS.OK);
  cluster.pass(2000);
  cluster.passes = (_from, to) => to !== GATEWAY;
  expect(statusOf(cluster, { owner, cleanStart: true, expirySeconds: 0 })).toBe(STATUS.OK);
  cluster.passes = () => true;
  cluster.pass(5000);
  expect(readAttachReply(cluster.reply(ask(cluster, { owner: 'ann' }))).sessionPresent).toBe(isKept);
});

it("an operator's request leaves a session to its owner", () => {
  const cluster = new GatewayCluster();
  const statuses = [{ owner: 'ann' }, {}, { owner: 'bob' }].map(request => statusOf(cluster, request));
  expect(statuses).toEqual([STATUS.OK, STATUS.OK, STATUS.OWNED]);
});

it('a gateway that knows no range yet keeps the owner of a request', () => {
  const cluster = new GatewayCluster();
  expect(statusOf(cluster, { owner: 'ann' })).toBe(STATUS.OK);
  cluster.add();
  const newcomer = cluster.stores.at(-1)!;
  expect(newcomer.ranges.inbox.proposer.directory.version).toBe(0);
  const request = attachRequest({ clientId: 'pump', nowMs: newcomer.nowMs, owner: 'bob' });
  const call = newcomer.ask(1, OP.INBOX_ATTACH, request);
  cluster.gossip();
  cluster.pass(3000);
  expect(newcomer.reply(call)?.u8()).toBe(STATUS.OWNED);
});
