/**
 * What the dashboard foretells comes true, its advice works, and its links lead to what they name. With
 * `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there as pictures.
 */
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { DAY_MS } from '../../support/e2e/past-messages.js';
import { QUIET, savePictures } from '../../support/long/browser.js';
import { PeriodicDevice } from '../../support/long/periodic-device.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const ABANDONED = [68, 69, 70, 71, 72, 73];

describe.skipIf(lacksProgram('chromium'))('the dashboard', () => {
  const clocks = new MachineClocks();
  const broker = new Broker({
    env: clocks.env,
    set: { 'admin.port': 0, 'threads.mqtt': 1, 'auth.login': '[{kind: users}]', 'auth.anonymous': true },
  });
  const api = new ApiClient(broker);
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;

  const dialog = () => page.getByRole('dialog');
  const press = (name: string) => page.getByRole('button', { name, exact: true }).last().click();
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const textOf = (text: string) => page.getByText(text).first().innerText();
  const fill = (name: string, text: string) => page.locator(`form [name="${name}"]`).last().fill(text);
  const get = async (path: string) => (await api.send(`GET /api/v1/${path}`)).body;
  const picture = (name: string) => savePictures(page, `advice-${name}`);
  const publish = (tenant: string, topic: string, payload = 'x') =>
    api.send(`POST /api/v1/publish?tenant=${tenant}`, { topic, payload, qos: 1 });
  const logIn = (username: string, clientId: string, more = {}) =>
    eventually(() => connect(broker, { version: 5, username, password: 'sesame', clientId, ...more }));

  async function visit(address: string): Promise<void> {
    await page.goto('about:blank');
    await page.goto(`${api.url}/#/${address}`);
  }

  /** Gives a user of the tenant works the rules that a text names. */
  async function addRules(user: string, text: string): Promise<void> {
    const rules = Array.from(text.matchAll(/"(allow [^"]+)"/g), ([, rule]) => rule);
    const { code, stderr } = await api.run('acl', 'set', '--tenant', 'works', '--user', user, ...rules);
    expect(code, stderr).toBe(0);
  }

  beforeAll(async () => {
    await broker.start();
    for (const login of ['acme/ann', 'works/first', 'works/second', 'works/third']) {
      const [tenant, name] = login.split('/');
      await api.send(`PUT /api/v1/users/${name}?tenant=${tenant}`, { password: 'sesame' });
    }
    for (const size of ABANDONED) {
      const client = await logIn('acme/ann', `gone-${size}`, { clean: false, expiry: 30 * 86_400 });
      await client.subscribe(`gone/${size}`, { qos: 1 });
      await client.disconnect();
      await publish('acme', `gone/${size}`, 'x'.repeat(size * 1_000));
    }
    await clocks.serve(8 * DAY_MS, [broker]);
    await broker.restart();
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    page = await browser.newPage({ viewport: { width: 1200, height: 800 } });
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto((await api.run('dashboard')).stdout.trim());
    await page.getByRole('button', { name: 'Hide first steps' }).click();
  });
  afterEach(async ({ task }) => {
    cutAllClients();
    if (task.result?.state === 'fail') await picture(`failed-${task.id}`);
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), broker.kill9()]);
    broker.removeFiles();
    clocks.close();
  });

  it("leads from the Overview's tiles to the forgotten sessions", async () => {
    for (const name of ['6 more offline', 'in stored sessions']) {
      await visit('');
      await page.getByRole('link', { name }).waitFor();
      await picture('tiles');
      await page.getByRole('link', { name }).click();
      await page.getByRole('link', { name: 'gone-73' }).waitFor();
    }
  });

  it('names the sessions that a lower quota ends, and says when', async () => {
    const ids = async () => (await get('clients?tenant=acme')).items.map(({ clientId }) => clientId);
    await visit('tenant?name=acme');
    await fill('quotas.queuedBytesMax', '400 kB');
    await press('Save');
    await sees(/When the tenant next has traffic, the quota "Size of all queues" ends about 2 sessions/);
    await sees(/such as gone-73, gone-72\. .* up to 4 more/);
    await picture('quota');
    await press('Save anyway');
    await sees('Saved 1 setting');
    await eventually(async () => {
      await publish('acme', 'any');
      expect(await ids()).toEqual(['gone-68', 'gone-69', 'gone-70', 'gone-71']);
    });
  });

  it('says that a tenant without rules allows unmatched topics, and can end that', async () => {
    await visit('users');
    await sees('Topics that no rule matches are allowed for all tenants.');
    await visit('users?tenant=works');
    await sees('Topics that no rule matches are allowed in the tenant works.');
    await picture('open-tenant');
    await press('Deny unmatched topics');
    await dialog().getByRole('button', { name: 'Deny unmatched topics' }).click();
    await sees('Topics that no rule allows are denied in the tenant works.');
    await visit('users');
    await sees('Topics that no rule matches are allowed in all other tenants.');
    await picture('other-tenants');
  });

  it('names the rules with which a worker gets jobs: for a new queue, a refusal, and a job that waits', async () => {
    const filter = '$share/crew/jobs/#';
    const work = async (user: string, advice: () => Promise<string>) => {
      const worker = await logIn(`works/${user}`, user);
      await publish('works', `jobs/${user}`);
      await worker.subscribe(filter, { qos: 1 });
      await addRules(user, await advice());
      await eventually(async () => expect(await worker.subscribe(filter, { qos: 1 })).toEqual([1]));
      await worker.acknowledge(await worker.receive({ topic: `jobs/${user}` }));
      await worker.disconnect();
    };
    await visit('queues?tenant=works');
    await press('Add queue');
    await fill('name', 'crew');
    await fill('filter', 'jobs/#');
    await dialog().getByRole('button', { name: 'Add queue' }).click();
    const confirmation = await textOf('Workers can now subscribe');
    await work('first', async () => confirmation);
    await work('second', async () => {
      await visit('refusals?text=second');
      await sees('give its user both rules');
      await picture('refused-worker');
      return textOf('a worker needs');
    });
    await addRules('third', '"allow subscribe $queue/crew"');
    await work('third', async () => {
      await visit('queues?tenant=works');
      const notice = await textOf('No member can take the oldest job');
      await picture('unwanted-job');
      return `"allow subscribe $queue/crew" ${notice}`;
    });
  });

  it('leads from a wrong password to the page of the device in its tenant', async () => {
    await (await logIn('acme/ann', 'pump')).disconnect();
    await expect(
      connect(broker, { clientId: 'pump', username: 'acme/ann', password: 'wrong' }),
    ).rejects.toThrow();
    await visit('refusals?text=pump');
    await page.getByRole('link', { name: 'pump' }).click();
    await sees('Tenant acme');
    await page.getByRole('region', { name: 'Last connections' }).getByRole('cell', { name: 'ann' }).waitFor();
  });

  it('speaks of client ids where a few may have replaced each other', async () => {
    await api.send('PUT /api/v1/overdue-rules', { prefix: 'valve-', periodSeconds: 3_600 });
    for (const tail of ['9f3c81d2', '47be02a9', 'c0175e6b', '62d9f4a0']) {
      const client = await connect(broker, { version: 5, clientId: `valve-${tail}` });
      await client.publish('flow', '1', { qos: 1 });
      if (tail !== '62d9f4a0') await client.disconnect();
    }
    await visit('clients?view=gone&prefix=valve-');
    await sees('3 client ids may have been replaced by later ones');
    expect(await page.getByText('may be replaced').count()).toBe(3);
    await picture('replaced-list');
    await page.getByRole('link', { name: 'valve-9f3c81d2' }).click();
    await sees('This id is not late yet, but its device may have the id valve-62d9f4a0 now');
    await picture('replaced-id');
    await api.send('PUT /api/v1/overdue-rules', { prefix: 'valve-', periodSeconds: 10 });
    await eventually(async () => expect((await get('devices?view=overdue')).total).toBe(4));
    await visit('');
    await sees('4 client ids overdue');
    await sees('so there may be fewer devices than ids');
    await picture('replaced-overview');
  });

  it('does not call the latest of many changing ids on time', async ({ onTestFinished }) => {
    await api.send('PUT /api/v1/overdue-rules', { prefix: 'plug-', periodSeconds: 3_600 });
    const plug = new PeriodicDevice(
      'plug-',
      { periodMs: 1_000, leaves: 'reset', drawsIds: true },
      [broker],
      1,
    );
    onTestFinished(() => plug.die());
    await eventually(async () =>
      expect((await get('devices?prefix=plug-')).counts.changingIds).toBeGreaterThan(0),
    );
    plug.die();
    await visit('clients?view=gone&prefix=plug-');
    await page.getByRole('row').filter({ hasText: 'latest of' }).getByRole('link').first().click();
    await sees('If the ids belong to several devices, another may be overdue');
    expect(await page.getByText('This device is on time').count()).toBe(0);
    await picture('folded');
    await visit('');
    await sees('are taken for changing ids');
  });
});
