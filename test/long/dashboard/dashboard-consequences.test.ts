/**
 * The dashboard shows what a change costs, and does no more than it has shown. With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are
 * saved there as pictures.
 */
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET, savePictures } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { runInProcess } from '../../support/unit/program/cli/in-process.js';

const SETUP = `
auth: { login: [{ kind: users }] }
tenants: { acme: {}, other: {} }
users: [{ tenant: acme, name: ann, password: sesame }]
accessRules: [{ allTenants: true, rules: ['deny all secret/#'] }, { tenant: acme, rules: ['allow all #'] }]
queues: { crew: { tenant: acme, filter: jobs } }
archive: { tenants: [{ tenant: acme, filters: ["two\\nlines"] }] }
`;

describe.skipIf(lacksProgram('chromium'))('the dashboard', { tags: ['smoke'] }, () => {
  const broker = new Broker({ set: { 'admin.port': 0, 'threads.mqtt': 1 } });
  const api = new ApiClient(broker);
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;

  const dialog = () => page.getByRole('dialog');
  const press = (name: string) => page.getByRole('button', { name, exact: true }).last().click();
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const fill = (name: string, text: string) => page.locator(`form [name="${name}"]`).last().fill(text);
  const get = async (path: string) => (await api.send(`GET /api/v1/${path}`)).body;
  const logIn = (more = {}) =>
    connect(broker, { version: 5, username: 'acme/ann', password: 'sesame', clientId: 'lamp', ...more });

  async function publish(topic: string, count: number, tenant = 'acme'): Promise<void> {
    for (let sent = 0; sent < count; sent++)
      await api.send(`POST /api/v1/publish?tenant=${tenant}`, { topic, payload: 'x', qos: 1 });
  }

  async function leaveSession(clientId: string): Promise<void> {
    const client = await logIn({ clientId, clean: false, expiry: 3_600 });
    await client.subscribe(clientId, { qos: 1 });
    await client.disconnect();
  }

  async function visit(address: string, ...buttons: string[]): Promise<void> {
    await page.goto(new URL('#/nothing', page.url()).href);
    await sees('There is no such page');
    await page.goto(new URL(`#/${address}`, page.url()).href);
    for (const name of buttons) await press(name);
  }

  async function picture(name: string): Promise<void> {
    await savePictures(page, `consequences-${name}`);
  }

  beforeAll(async () => {
    await broker.start();
    const node = ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
    expect((await runInProcess(['apply', '-', ...node], broker.dataDir, SETUP)).code).toBe(0);
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    page = await browser.newPage({ viewport: { width: 1200, height: 800 } });
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto((await runInProcess(['dashboard', ...node], broker.dataDir)).stdout.trim());
    await page.getByRole('button', { name: 'Log out' }).waitFor();
  });
  afterEach(async ({ task }) => {
    cutAllClients();
    if (task.result?.state === 'fail') await picture(`failed-${task.id}`);
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), broker.kill9()]);
    broker.removeFiles();
  });

  it('refuses to create a tenant that exists', async () => {
    await visit('tenants', 'Create tenant');
    await fill('name', 'other');
    await press('Create tenant');
    await sees('The tenant other exists already');
    await picture('existing-tenant');
  });

  it('keeps a recorded filter that has a line break', async () => {
    await visit('archive?tenant=acme', 'Settings');
    await fill('keepDays', '9');
    await picture('archive');
    await press('Save');
    await dialog().waitFor({ state: 'detached' });
    expect((await get('archive?tenant=acme')).items).toMatchObject([
      { filters: ['two\nlines'], keepDays: 9 },
    ]);
  });

  it('deletes no retained message if the count fails', async () => {
    await api.send('POST /api/v1/publish?tenant=acme', { topic: 'kept', payload: 'x', qos: 1, retain: true });
    await visit('retained?tenant=acme&filter=%23');
    await sees('kept');
    await page.route(/payloadBytesMax=0/, route =>
      route.fulfill({ status: 503, json: { error: 'no answer' } }),
    );
    await press('Delete all that match');
    await dialog().getByText('No answer').waitFor();
    await picture('failed-count');
    const button = dialog().locator('button[type=submit]');
    expect(await button.getAttribute('aria-disabled')).toBe('true');
    await button.click({ force: true });
    await page.unrouteAll();
    expect((await get('retained?tenant=acme')).items).toHaveLength(1);
  });

  it('deletes only the dead letters that it has counted', async () => {
    const letters = async () => (await get('dead-letters?tenant=other')).items[0]?.messages;
    const giveUp = async (jobs: number, total: number) => {
      await publish('stale', jobs, 'other');
      await eventually(async () => expect(await letters()).toBe(total));
    };
    await api.send('PUT /api/v1/queues/stale?tenant=other', { filter: 'stale', ageSecondsMax: 1 });
    await giveUp(1, 1);
    await visit('dead-letters?tenant=other', 'Delete all');
    await sees('This deletes 1 dead letter');
    await giveUp(4, 5);
    await picture('dead-letters');
    await dialog().getByRole('button', { name: 'Delete all' }).click();
    await sees('Deleted 1 dead letter.');
    expect(await letters()).toBe(4);
  });

  it('asks again if the retained messages have more than doubled', async () => {
    const retain = (topic: string) =>
      api.send('POST /api/v1/publish?tenant=other', { topic, payload: 'x', qos: 1, retain: true });
    await retain('a');
    await visit('retained?tenant=other&filter=%23', 'Delete all that match');
    await sees('This deletes 1 retained message');
    for (const topic of ['b', 'c']) await retain(topic);
    await press('Delete all that match');
    await sees('This deletes 3 retained messages');
    await picture('grown-retained');
    expect((await get('retained?tenant=other')).items).toHaveLength(3);
    await retain('d');
    await press('Delete all that match');
    await sees('Deleted 4 retained messages');
  });

  it("asks again if a session's queue has more than doubled", async () => {
    await leaveSession('piling');
    await publish('piling', 1);
    await visit('client?id=piling&of=acme', 'End session');
    await dialog().getByText('1 queued message').waitFor();
    await publish('piling', 2);
    await dialog().getByRole('button', { name: 'End session' }).click();
    await dialog().getByText('3 queued messages').waitFor();
    await picture('grown-session');
    await dialog().getByRole('button', { name: 'End session' }).click();
    await sees('The session of piling was deleted');
  });

  it('asks before a limit ends sessions', async () => {
    await (await logIn({ clientId: 'sleeper', clean: false, expiry: 3_600 })).disconnect();
    await visit('tenant?name=acme');
    await fill('limits.sessionExpirySecondsMax', '30 min');
    await press('Save');
    await sees('Ends up to 1 offline session of the tenant "acme", such as sleeper');
    await picture('lower-limit');
    expect((await get('tenants/acme')).limits).toEqual({});
    await press('Save anyway');
    await sees('Saved 1 setting');
    expect((await get('clients/sleeper?tenant=acme')).expirySeconds).toBe(1_800);
  });

  it("says that a tenant's allow cannot lift a denial for all tenants", async () => {
    await visit('users?tenant=acme', 'Add rules');
    await fill('name', 'ann');
    await fill('rules', 'allow all secret/plans');
    await press('Add rules');
    await sees('A denial for all tenants is final');
    await picture('void-allow');
    await (await logIn()).publish('secret/plans', 'x', { qos: 1 });
    await visit('refusals');
    await sees('no allow rule of a tenant overrides it');
  });

  it('says that a source above the stored rules lifts their denials', async () => {
    const links = [{ kind: 'rules' }, { kind: 'http', url: 'http://127.0.0.1:1' }];
    await api.send('PUT /api/v1/definitions/chains/rights', { links });
    await visit('logins', 'Change', 'Move up', 'Save');
    await sees('The denials of the stored rules no longer apply');
    await picture('source-above-rules');
    expect((await get('definitions')).chains[1].links).toMatchObject([{ kind: 'rules' }, {}]);
    await visit('logins');
    await page
      .getByRole('region', { name: 'Permissions', exact: true })
      .getByRole('button', { name: 'Delete' })
      .click();
    await sees('Without the chain rights');
    await picture('chain-deletion');
    await dialog().getByRole('button', { name: 'Delete' }).click();
    await sees('The chain was deleted');
  });

  it('says that everything is denied without the last allow rule', async () => {
    await logIn();
    await visit('users?tenant=acme');
    await page.getByRole('region', { name: 'Access rules' }).getByRole('button', { name: 'Delete' }).click();
    await sees('No allow rule remains');
    await sees('lock out 1 connected client, such as lamp');
    await picture('last-allow');
    await dialog().getByRole('button', { name: 'Delete' }).click();
    await sees('no client can publish or subscribe until you add an allow rule');
    await picture('no-rules');
  });

  it('asks again if a tenant has got a queue or many more jobs since its dialog was opened', async () => {
    await logIn();
    await visit('tenant?name=acme', 'Delete');
    await sees(/1 job queue .*: crew/);
    await sees('Disconnects 1 connected client');
    await api.send('PUT /api/v1/queues/late?tenant=acme', { filter: 'late' });
    await api.send('POST /api/v1/publish?tenant=acme', { topic: 'late', payload: 'x', qos: 1 });
    await press('Delete');
    await sees(/2 job queues .*: crew, late/);
    await picture('grown-tenant');
    await publish('late', 2);
    await press('Delete');
    await sees('Deletes 3 jobs');
    expect((await get('tenants/acme')).state).toBe('active');
    await press('Delete');
    await sees('The tenant acme was deleted');
  });
});
