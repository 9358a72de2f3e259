/**
 * The lists of devices say what they delete and what they lack, and each hint leads somewhere. With
 * `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { DAY_MS, restartBehind } from '../../support/e2e/past-messages.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

describe.skipIf(lacksProgram('chromium')).each([1, 3])('the lists of devices on %i nodes', nodeCount => {
  const brokers: Broker[] = [];
  let browser: Browser;
  let page: Page;

  const send = async (request: string, body?: object) =>
    (await new ApiClient(brokers[0]).send(request, body)).body;
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const dialog = () => page.getByRole('dialog');
  const visit = async (address: string) => {
    await page.goto('about:blank');
    await page.goto(`${new ApiClient(brokers[0]).url}/#/${address}`);
  };

  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined) await page.screenshot({ path: join(folder, `lists-${nodeCount}-${name}.png`) });
  }

  async function report(clientId: string, username?: string): Promise<void> {
    const client = await connect(brokers.at(-1), {
      version: 5,
      clientId,
      ...(username && { username, password: 'secret' }),
    });
    await client.publish('readings', '1', { qos: 1 });
    await client.disconnect();
  }

  beforeAll(async () => {
    const set = { 'auth.login': '[{kind: users}]', 'auth.anonymous': true };
    if (nodeCount === 1) {
      brokers.push(new Broker({ set: { 'admin.port': 0, ...set } }));
      await brokers[0].start();
      await restartBehind(brokers[0], 2 * DAY_MS);
      await report('meter-1');
      await restartBehind(brokers[0], 0);
      await brokers[0].kill9();
      await brokers[0].launch();
    } else {
      const hosts: ClusterHost[] = [];
      for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], set));
      brokers.push(...hosts.map(({ broker }) => broker));
      await startAll(hosts);
      await expectReplicated(hosts);
    }
    browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    page = await browser.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    await page.goto((await new ApiClient(brokers[0]).run('dashboard')).stdout.trim());
    await sees('Healthy');
  });
  afterAll(async () => {
    await browser?.close();
    cutAllClients();
    await Promise.all(brokers.map(broker => broker.kill9()));
    for (const broker of brokers) broker.removeFiles();
  });

  it('forgets a prefix in all tenants, and counts the connected devices apart', async () => {
    await send('PUT /api/v1/users/ann?tenant=acme', { password: 'secret' });
    await eventually(async () => {
      await report('sensor-9', 'acme/ann');
      expect((await send('GET /api/v1/devices?tenant=acme')).total).toBe(1);
    });
    for (const id of ['sensor-1', 'sensor-2']) await report(id);
    await connect(brokers[0], { version: 5, clientId: 'sensor-2' });
    await visit('clients?view=gone&prefix=sensor-');
    await page.getByRole('button', { name: 'Forget all that match' }).click();
    await sees('Of these, 1 is connected now');
    expect(await dialog().textContent()).toContain('in the tenants acme, default');
    await picture('forget');
    await dialog().getByRole('button', { name: 'Forget all that match' }).click();
    await sees('No device is known to be gone');
  });

  it('names the rule of an exempt device, and warns of a period beyond the history', async () => {
    await send('PUT /api/v1/overdue-rules', { prefix: 'laptop-', exempt: true });
    const { warnings } = await send('PUT /api/v1/overdue-rules', {
      prefix: 'buoy-',
      periodSeconds: 30 * 86_400,
    });
    expect(warnings).toEqual([expect.stringContaining('devices.keepDays')]);
    await report('laptop-1');
    await visit('client?id=laptop-1');
    await sees('this device is never overdue');
    await picture('exempt');
    await page.getByRole('link', { name: 'rule for laptop-' }).click();
    await sees('Raise devices.keepDays');
    await picture('rules');
  });

  it('takes a prefix that ends like a wildcard only if a device has it', async () => {
    const set = (prefix: string) =>
      new ApiClient(brokers[0]).status('PUT /api/v1/overdue-rules', { prefix, exempt: true });
    await report('pump#1');
    expect([await set('pump#'), await set('valve#'), await set('pump*')]).toEqual([200, 400, 400]);
  });

  if (nodeCount === 1)
    it('leads from the Overview to the devices in a grace period', async () => {
      await send('PUT /api/v1/overdue-rules', { prefix: 'meter-', periodSeconds: 3_600 });
      await visit('');
      await sees('1 late device may still return');
      await picture('overview');
      await page.getByRole('link', { name: '1 late device may still return' }).click();
      await page.getByRole('row').filter({ hasText: 'meter-1' }).waitFor();
      await picture('grace');
    });

  it('leads from the Overview to the reason why its counts are incomplete', async () => {
    await brokers[2]?.kill9();
    if (nodeCount > 1) expect((await send('GET /api/v1/status')).health).not.toBe('green');
    await visit('');
    if (nodeCount > 1) {
      await sees('because c did not answer');
      expect(await page.getByText('Healthy').count()).toBe(0);
      await picture('silent-node');
    }
    await page.getByRole('navigation', { name: 'Devices' }).getByRole('link', { name: 'incomplete' }).click();
    await sees(nodeCount === 1 ? 'has lost records in a crash' : 'It is unknown which devices are gone');
    await picture('incomplete');
  });

  if (nodeCount > 1)
    it('drains a node that the cluster needs only if the operator insists', async () => {
      await visit('cluster');
      await page
        .getByRole('region', { name: 'b', exact: true })
        .getByRole('button', { name: 'Drain' })
        .click();
      await dialog().getByRole('button', { name: 'Drain' }).click();
      await sees('With --force');
      await picture('drain');
      await dialog().getByLabel('--force').check();
      await dialog().getByRole('button', { name: 'Drain' }).click();
      await sees('b is draining');
    });
});
