/** One of two ranges of sessions loses all its replicas, and the operator does what the doctor says. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { connect } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { rangesOf, spreadSessions } from '../../support/long/spread.js';

const LOST = 'the sessions of the tenant default from m on, and of all tenants after default';

const hosts = useCluster({}, {}, 5);

it('a backup saves the rest, and one command makes the lost keys usable again', async () => {
  const [d, e] = hosts.slice(3);
  await spreadSessions(d, { '': ['a', 'd', 'e'], m: ['a', 'b', 'c'] });
  // The other ranges need a replica on a node that survives, or they would be lost too.
  for (const service of ['retained', 'map'])
    await eventually(async () => {
      const [{ id, state, members }] = await rangesOf(d, service);
      const survives = members.some(({ name }) => /@[de]$/.test(name));
      if (!survives) await d.ask('POST', '/kv/move', { range: id, from: 'apply-0@c', to: 'apply-0@d' });
      expect([state, survives]).toEqual(['well', true]);
    });
  const session = (clientId: string) => ({ version: 5, clientId, clean: false, expiry: 600 }) as const;
  for (const clientId of ['ann', 'zoe']) {
    const client = await connect(d.broker, session(clientId));
    await client.subscribe('news', { qos: 1 });
    await client.disconnect();
  }
  await Promise.all(hosts.slice(0, 3).map(({ broker }) => broker.kill9()));

  let recreate = '';
  await eventually(async () => {
    const findings = await d.findings();
    const advice = findings.map(({ remedy }) => remedy).join();
    for (const command of advice.match(/(?<="shoalmq kv )recover [^"]+/g) ?? [])
      expect((await d.kv(...command.split(' '), '--yes')).stdout).toContain('This affects the ');
    expect(findings.filter(({ what }) => what.includes('can be neither read nor written'))).toEqual([
      expect.objectContaining({ what: expect.stringContaining(`No running store has ${LOST}`) }),
    ]);
    [recreate] = advice.match(/(?<="shoalmq kv )recreate [^"]+/)!;
  });
  const backup = await e.run('backup', join(e.dataDir, 'rest.backup'), '--partial');
  expect(backup).toMatchObject({ code: 0, stdout: expect.stringContaining('has 1 session') });
  expect(backup.stdout).toContain(`The backup lacks ${LOST}`);

  for (const name of 'abc') await d.kv('forget', `apply-0@${name}`, '--yes');
  const created = await e.kv(...recreate.split(' '), '--yes');
  expect(created).toMatchObject({ code: 0, stdout: expect.stringContaining(`Lost are ${LOST}`) });
  const [ann, zoe] = [await connect(d.broker, session('ann')), await connect(e.broker, session('zoe'))];
  expect([ann.connack.sessionPresent, zoe.connack.sessionPresent]).toEqual([true, false]);
  await zoe.subscribe('news', { qos: 1 });
  await zoe.publish('news', 'again', { qos: 2 });
  for (const client of [ann, zoe]) await client.receive({ payload: 'again' });
  expect((await e.kv(...recreate.split(' '), '--yes')).stderr).toContain('no keys of sessions have lost');
});
