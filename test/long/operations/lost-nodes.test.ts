/** A node does not come back, or comes back empty, and the cluster goes on without it. */
import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import {
  expectOutOfService,
  expectQueued,
  expectRetained,
  launchUnready,
  problemsOf,
  store,
  useHosts,
} from '../../support/cluster/identity.js';
import { runCli } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { expectReplicated, expectWhole } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const { clusterOf } = useHosts();

it('after a power cut, the nodes with the data do without their seed, and publish the wills of its clients', async () => {
  const [a, b, c] = await clusterOf('a', 'b', 'c');
  const will = { topic: 'state/meter', payload: Buffer.from('offline'), qos: 1 as const, retain: true };
  await connect(a.broker, { version: 5, clientId: 'meter', will, clean: false, expiry: 600 });
  await eventually(async () =>
    expect(readFileSync(join(b.dataDir, 'members.json'), 'utf8')).toContain(c.address),
  );
  for (const host of [a, b, c]) host.signal('SIGSTOP');
  await Promise.all([a, b, c].map(({ broker }) => broker.kill9()));
  rmSync(a.dataDir, { recursive: true });
  await a.broker.launch();
  await store(a, 'second');

  launchUnready(b);
  await expectOutOfService(a, /has data of its own/);
  await eventually(async () => expect((await problemsOf(b)).join()).toMatch(/a .* has other data/));
  await c.broker.launch();
  await expectWhole([b, c]);
  await expectRetained(c, 'a');
  await expectQueued(c, 'a');
  const watcher = await connect(c.broker, { version: 5 });
  await watcher.subscribe(will.topic, { qos: 1 });
  await watcher.receive({ payload: 'offline' });

  await a.broker.stop();
  rmSync(a.dataDir, { recursive: true });
  await a.broker.launch();
  await expectWhole([a, b, c]);
  await expectRetained(a, 'a');
});

it('a lost node does not prevent the deletion of a tenant, and is not reported once it is given up', async () => {
  const [a, b, c, d] = await clusterOf('a', 'b', 'c', 'd');
  const tenants = (...words: string[]) => runCli(['tenants', ...words, '--set', `node.dataDir=${a.dataDir}`]);
  const expectLost = (...names: string[]) =>
    eventually(async () => {
      for (const host of [a, b, c])
        expect((await host.members()).lost.map(({ name }) => name)).toEqual(names);
    });
  expect(await tenants('set', 'acme')).toMatchObject({ code: 0 });
  await d.broker.kill9();
  await expectLost('d');
  expect(await tenants('delete', 'acme', '--yes')).toMatchObject({ code: 0 });
  expect(await b.command('evict', 'd', '--yes')).toMatchObject({ code: 0 });
  await expectLost();

  await d.broker.launch();
  await expectWhole([a, b, c, d]);
  await expectReplicated([a, b, c, d]);
  await d.broker.kill9();
  await expectLost('d');
  expect(await b.kv('forget', 'apply-0@d', '--yes')).toMatchObject({ code: 0 });
  await expectLost();
  await eventually(async () => expect(await problemsOf(a)).toEqual([]));
});
