/**
 * Checks in Chromium that pages say what they leave out, and offer only what can be done.
 * With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../e2e/api-client.js';
import { Broker } from '../e2e/broker.js';
import { connect, cutAllClients } from '../e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll } from '../e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../e2e/deadline.js';
import { findProgram, lacksProgram } from '../requirements.js';
import { QUIET } from './browser.js';

describe.skipIf(lacksProgram('chromium')).each([1, 3])('the dashboard on %i nodes', nodeCount => {
  const brokers: Broker[] = [];
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;
  let api: ApiClient;

  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const button = (name: string) => page.getByRole('button', { name, exact: true });
  const visit = (address: string) => page.goto(new URL(`#/${address}`, page.url()).href);

  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined)
      await page.screenshot({ path: join(folder, `omissions-${nodeCount}-${name}.png`) });
  }

  beforeAll(async () => {
    if (nodeCount === 1) {
      brokers.push(new Broker({ set: { 'admin.port': 0, 'threads.mqtt': 1 } }));
      await brokers[0].start();
    } else {
      const hosts: ClusterHost[] = [];
      for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0]));
      brokers.push(...hosts.map(({ broker }) => broker));
      await startAll(hosts);
      await expectReplicated(hosts);
    }
    api = new ApiClient(brokers[0]);
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    page = await browser.newPage({ viewport: { width: 1200, height: 800 } });
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto(/http\S+/.exec((await api.run('dashboard')).stdout)![0]);
    await button('Log out').waitFor();
  });
  afterEach(async ({ task }) => {
    if (task.result?.state === 'fail') await picture(`failed-${task.id}`);
    cutAllClients();
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), ...brokers.map(broker => broker.kill9())]);
    for (const broker of brokers) broker.removeFiles();
  });

  it('counts the live messages that a chart leaves out', async () => {
    const device = await connect(brokers.at(-1), { version: 5, clientId: 'boiler' });
    await visit('topics?topic=boiler');
    await eventually(async () => {
      await device.publish('boiler', '{"flow":61}\0', { qos: 1 });
      expect(await page.getByText('Latest message').count()).toBe(1);
    });
    for (const payload of ['{"flow":97.5,"room":nan}', '{"flow":99,5}', '{"room":20}', '{"flow":53}'])
      await device.publish('boiler', payload, { qos: 1 });
    await sees('from 53 to 97.5, leaving out 2 messages without this number');
    await picture('live-chart');
  });

  it('counts the user properties that it does not show', async () => {
    const device = await connect(brokers.at(-1), { version: 5 });
    const properties = { userProperties: { '': Array<string>(200_000).fill('') } };
    await device.publish('wordy', 'x', { qos: 1, retain: true, properties });
    await visit('retained');
    await button('Delete all that match').waitFor();
    await picture('retained');
    await page.getByRole('link', { name: 'wordy' }).click();
    await sees('199,000, not shown');
    await page.getByText('199,000, not shown').scrollIntoViewIfNeeded();
    await picture('properties');
  });

  it('offers no change of a topic below $SYS, in the list or on its page', async () => {
    await visit('retained?filter=$SYS/%23');
    const first = page.locator('tbody tr').getByRole('link', { name: '$SYS' }).first();
    await first.waitFor();
    expect(await page.getByRole('button', { name: 'Delete' }).count()).toBe(0);
    await picture('retained-sys');
    await first.click();
    await page.getByRole('heading', { name: 'Retained message', exact: true }).waitFor();
    await page.getByText('Published', { exact: true }).waitFor();
    await picture('topic-sys');
    expect(await page.getByRole('button', { name: /Delete|Publish/ }).count()).toBe(0);
  });

  it('lists the ids that it has folded', async () => {
    for (let turn = 1; turn <= 24; turn++) {
      const clientId = `lamp-${((turn * 2_654_435_761) % 2 ** 32).toString(16).padStart(8, '0')}`;
      await (await connect(brokers[turn % nodeCount], { version: 5, clientId })).disconnect();
    }
    await visit('clients?view=gone&prefix=lamp');
    const note = page.getByRole('link', { name: /^\d+ client ids are taken for changing ids/ });
    const folded = Number.parseInt((await note.textContent())!, 10);
    await picture('folded');
    await note.click();
    await sees('a rule for the whole id keeps it apart');
    const { counts } = (await api.send('GET /api/v1/devices?prefix=lamp')).body;
    expect(counts.changingIds).toBeGreaterThanOrEqual(folded);
    await eventually(async () => expect(await page.locator('tbody tr').count()).toBe(counts.changingIds));
    await picture('changing-ids');
    const { stdout, stderr } = await api.run('clients', 'list', '--overdue');
    expect(stdout + stderr).toContain('--changing-ids lists them');
    expect((await api.run('clients', 'list', '--changing-ids')).stdout.match(/lamp-/g)).toHaveLength(
      counts.changingIds,
    );
  });

  it('sends dead letters to a queue that is chosen from a list, and counts them before a deletion', async () => {
    await api.send('PUT /api/v1/queues/late', { filter: 'late', ageSecondsMax: 1 });
    await api.send('PUT /api/v1/queues/spare', { filter: '+' });
    for (const payload of ['first', 'second'])
      await api.send('POST /api/v1/publish', { topic: 'late', payload, qos: 1 });
    await eventually(async () =>
      expect((await api.send('GET /api/v1/dead-letters')).body.items).toMatchObject([{ messages: 2 }]),
    );
    await visit('dead-letters');
    await button('Delete all').click();
    await page.getByRole('dialog').getByText('2 dead letters').waitFor();
    await picture('letters-deletion');
    await button('Cancel').click();
    await page.getByRole('button', { name: /^Send all/ }).click();
    await page.getByLabel('To the bridge, sink or queue').selectOption('queue/spare');
    await picture('letters-resend');
    await page.getByRole('dialog').locator('button[type=submit]').click();
    await sees('Sent 2 dead letters again');
    await eventually(async () =>
      expect((await api.send('GET /api/v1/clients/%24bridge%2Fqueue%2Fspare')).body).toMatchObject({
        queuedMessages: 4,
      }),
    );
  });
});
