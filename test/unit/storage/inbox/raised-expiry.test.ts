/** A raised `limits.sessionExpirySecondsMax` reaches the sessions of MQTT 3, which have agreed on no expiry. */
import { afterEach, beforeEach, expect, it } from 'vitest';
import { defaultConfig } from '../../../../src/broker/config/config.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { EXPIRY_LIMIT_VERSION } from '../../../../src/storage/kv/migrate/old-rules.js';
import { Broker } from '../../../support/unit/broker/mqtt/harness.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { attachRequest } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { TENANT } from '../../../support/unit/storage/kv/store-harness.js';

let broker: Broker;
beforeEach(() => {
  broker = new Broker({ limits: { sessionExpirySecondsMax: 2 } });
});
afterEach(() => broker.close());

const connect = (version: 3 | 4 | 5) =>
  broker.connect({ version, clientId: 'device', clean: false, ...(version === 5 && { expiry: 600 }) });

function raiseInShards(): void {
  const limits = { ...broker.limits, sessionExpirySecondsMax: 8 };
  for (const { tenants } of broker.shards) tenants.reconfigure(limits, defaultConfig().features);
}

it.each([
  [3, 5, ['kept']],
  [4, 5, ['kept']],
  [4, 10, []],
  [5, 5, []],
] as const)('a client of version %i that is absent for %i s gets %j', (version, seconds, payloads) => {
  const device = connect(version);
  device.subscribe('t', { qos: 1 });
  device.disconnect();
  broker.connect().publish('t', 'kept', { qos: 1 });
  raiseInShards();
  broker.store.expiryLimits.nodeSeconds = 8;
  broker.advance(seconds * 1000);
  expect(broker.store.inbox.memory.messages).toBe(payloads.length);
  expect(connect(version).payloads()).toEqual(payloads);
});

it.each([4, 5] as const)('a connected client of version %i needs nothing of the store', version => {
  const device = connect(version);
  raiseInShards();
  device.disconnect();
  broker.advance(5_000);
  expect(connect(version).connack.sessionPresent).toBe(version === 4);
});

it('a client that returns before the store has visited its old deadline finds its session', () => {
  connect(4).disconnect();
  raiseInShards();
  broker.wallMs += 5_000;
  expect(connect(4).connack.sessionPresent).toBe(true);
});

it.each([11, EXPIRY_LIMIT_VERSION])('a range of version %i stores what all its releases read', version => {
  const cluster = new GatewayCluster(1, version);
  cluster.call(OP.INBOX_ATTACH, attachRequest({ clientId: 'device', followsLimit: true }));
  const [{ ranges, engine }] = cluster.stores;
  expect(ranges.inbox.memory.load(TENANT, 'device', engine)!.followsLimit).toBe(
    version === EXPIRY_LIMIT_VERSION,
  );
});
