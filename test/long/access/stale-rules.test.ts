/** A node without a quorum may have outdated rules. That concerns only the tenants that have any. */
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBrokers } from '../../support/e2e/broker.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { passwordsOf } from '../../support/e2e/config-file.js';
import { eventually } from '../../support/e2e/deadline.js';
import { loginCode } from '../../support/e2e/definitions.js';
import { fileWith } from '../../support/unit/broker/auth/chain/rig.js';

const brokers = useBrokers();

it('refuses the clients of a tenant with stored rules, and admits those of the others', async () => {
  const set = {
    'threads.mqtt': 1,
    'admin.port': 0,
    'auth.passwordFile': fileWith(passwordsOf('meter', 'trial/meter')),
  };
  const hosts: ClusterHost[] = [];
  for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], set));
  const [a, b, c] = hosts.map(({ broker }) => broker);
  brokers.push(a, b, c);
  await startAll(hosts);
  await expectReplicated(hosts);
  const rules = [{ permission: 'allow', action: 'all', topic: 'home/#' }];
  expect(await new ApiClient(a).status('PUT /api/v1/access-rules/all?tenant=trial', { rules })).toBe(200);

  await Promise.all([b.kill9(), c.kill9()]);
  await eventually(async () =>
    expect(await loginCode(a, { username: 'trial/meter', password: 'pw' })).toBe(0x88),
  );
  expect(await loginCode(a, { username: 'meter', password: 'pw' })).toBe(0);
});
