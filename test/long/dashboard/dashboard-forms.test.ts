/**
 * Types units, blanks, decimal commas and CRLF into the dashboard's forms in Chromium. Each form must save what was
 * meant, or mark the field. With `SHOALMQ_SCREENSHOTS=FOLDER` the marked forms are saved there as pictures.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Locator, type Page, type Route } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

describe.skipIf(lacksProgram('chromium'))('the form', () => {
  const broker = new Broker({ transports: ['tcp', 'ws', 'tls'], set: { 'admin.port': 0 } });
  const api = new ApiClient(broker);
  const server = new HttpServer();
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;
  let form: Locator;
  let pictures = 0;

  const get = async (path: string) => (await api.send(`GET /api/v1/${path}`)).body;
  const button = (name: string) => page.getByRole('button', { name, exact: true });
  const field = (label: string) => form.getByLabel(label, { exact: true }).first();
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const unfold = () => form.getByText('TLS and further settings').click();
  const bridge = async (name: string) =>
    (await get('definitions')).bridges.find(one => one.name === name).settings;

  /** Opens a page, and chooses its form that has the button `action`. */
  async function visit(address: string, action: string): Promise<void> {
    await page.goto(new URL(`#/${address}`, page.url()).href);
    form = page.locator('form', { has: button(action) });
  }

  async function openDialog(address: string, opener: string): Promise<void> {
    await visit(address, 'Cancel');
    await button(opener).first().click();
  }

  /** Enters each text as pasting does, and waits for the outcome of the action. */
  async function submit(action: string, fields: Record<string, string> = {}): Promise<void> {
    for (const [label, text] of Object.entries(fields)) await field(label).fill(text);
    await form.locator(button(action)).click();
    await page.locator('form[aria-busy="true"]').waitFor({ state: 'detached' });
  }

  async function picture(): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined) await page.screenshot({ path: join(folder, `form-${++pictures}.png`) });
  }

  /** Expects an error at exactly these fields, and none elsewhere. */
  async function expectMarked(errors: Record<string, string>): Promise<void> {
    if (Object.keys(errors).length > 0) await picture();
    const shown = await form
      .getByRole('alert')
      .evaluateAll(alerts =>
        alerts.map(one => [
          one.closest('.field')?.querySelector('label').textContent ?? 'no field',
          one.textContent,
        ]),
      );
    expect
      .soft(shown)
      .toEqual(Object.entries(errors).map(([label, text]) => [label, expect.stringContaining(text)]));
  }

  async function save(action: string, fields: Record<string, string> = {}): Promise<void> {
    await submit(action, fields);
    await expectMarked({});
  }

  beforeAll(async () => {
    await Promise.all([broker.start(), server.start()]);
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    page = await browser.newPage({ viewport: { width: 1100, height: 900 } });
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto(/http\S+#login=\S+/.exec((await api.run('dashboard')).stdout)![0]);
    await sees('Healthy');
  });
  afterEach(async () => {
    cutAllClients();
    await page.keyboard.press('Escape');
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), broker.kill9(), server.remove()]);
    broker.removeFiles();
  });

  it('of a bridge', async () => {
    const url = `mqtts://127.0.0.1:${broker.ports.tls}`;
    await openDialog('bridges', 'Add bridge');
    await submit('Save', {
      Name: 'Archive DB',
      URL: ` ${url} `,
      'Topic filter': 'a',
      'Prefix there': ' site/ ',
    });
    await expectMarked({ Name: 'It must be a lower-case letter' });
    await submit('Save', { Name: 'cloud ', 'Topic filter': 'a/#/b' });
    await expectMarked({ 'Topic filter': 'only be the last level' });
    await submit('Test', { 'Topic filter': 'a/+/data ' });
    await sees('A stored bridge takes it as caPem');
    await unfold();
    await field('Trusted authorities').fill(` ${broker.ca.replaceAll('\n', '\r\n')}`);
    await field('Session expiry (MQTT 5)').pressSequentially('30d');
    await field('Largest outgoing packet').fill('1,5 MB');
    await field('Longest wait to reconnect').fill('60');
    await unfold();
    await submit('Save');
    await expectMarked({
      'Largest outgoing packet': 'without a comma',
      'Longest wait to reconnect': 'Add a unit',
    });
    await save('Test', { 'Largest outgoing packet': '256kB', 'Longest wait to reconnect': '1.5 min' });
    await sees('The broker accepted the connection');
    await save('Save');
    const saved = await bridge('cloud');
    expect(saved).toMatchObject({
      packetBytesMax: 256_000,
      sessionExpirySeconds: 2_592_000,
      reconnectMaxMs: 90_000,
      topics: [{ filter: 'a/+/data', remotePrefix: 'site/' }],
    });
    await openDialog('bridges', 'Change');
    expect(await field('Session expiry (MQTT 5)').inputValue()).toBe('30 d');
    await save('Save');
    expect(await bridge('cloud')).toEqual(saved);
    await api.send('DELETE /api/v1/definitions/bridges/cloud');
  });

  it('of a sink to PostgreSQL or Kafka', async () => {
    const host = `127.0.0.1:${broker.ports.tcp}`;
    await openDialog('bridges', 'Add bridge');
    await field('Target').selectOption('Kafka');
    await submit('Save', { Name: 'plant', URL: `kafka://${host}`, 'Topic filter': 'spBv1.0/#' });
    await expectMarked({ URL: 'must end with a Kafka topic' });
    await field('Target').selectOption('PostgreSQL');
    await submit('Save');
    await expectMarked({ URL: 'such as postgres://' });
    await unfold();
    await field('Decode Sparkplug B').selectOption('rows');
    await submit('Save', { URL: `postgres://${host}/iot`, 'User name': 'shoal ', Table: ' metrics ' });
    await expectMarked({ 'Store QoS 0 too': 'must store every Sparkplug birth' });
    await field('Store QoS 0 too').selectOption('yes');
    await save('Save', { 'Size of a batch': '1 MiB' });
    expect(await bridge('plant')).toMatchObject({
      username: 'shoal',
      table: 'metrics',
      batchBytesMax: 2 ** 20,
    });
    await api.send('DELETE /api/v1/definitions/bridges/plant');
  });

  it('of a sink to HTTP, whose dead letters leave the status when it is deleted', async () => {
    server.statusOf = records => (records.length > 0 ? 422 : 200);
    await openDialog('bridges', 'Add bridge');
    await field('Target').selectOption('HTTP server');
    await submit('Save', {
      Name: 'hook',
      URL: server.settings('hook').url,
      'Topic filter': 'hook',
      Headers: 'Bearer x',
    });
    await expectMarked({ Headers: 'NAME: VALUE' });
    await unfold();
    await save('Save', { Headers: 'X-One:1\r\n X-Two: 2 \r\n', 'Rejections before giving up': '1' });
    expect(Object.keys((await bridge('hook')).headers)).toEqual(['X-One', 'X-Two']);
    await (await connect(broker)).publish('hook', 'bad', { qos: 1 });
    const findings = async () => JSON.stringify((await get('status')).findings);
    await eventually(async () => expect(await findings()).toContain('hook has 1 dead letter'));
    const { body } = await api.send('DELETE /api/v1/definitions/bridges/hook');
    expect(body.warnings).toEqual([expect.stringContaining('keeps its 1 dead letter')]);
    await eventually(async () => expect(await findings()).not.toContain('hook'));
    expect((await get('dead-letters')).items).toMatchObject([{ source: 'hook', messages: 1 }]);
  });

  it('of a queue', async () => {
    await openDialog('queues', 'Add queue');
    await submit('Add queue', {
      Name: 'crew ',
      'Topic filter': 'jobs/#/x',
      'Time for an acknowledgement': '1,5 min',
    });
    await expectMarked({ 'Time for an acknowledgement': 'without a comma' });
    await submit('Add queue', { 'Time for an acknowledgement': '2min' });
    await expectMarked({ 'Topic filter': '' });
    await field('Order of jobs').selectOption('kept for each topic');
    await save('Add queue', { 'Topic filter': ' jobs/+ ' });
    expect(await get('queues/crew')).toMatchObject({
      filter: 'jobs/+',
      order: 'topic',
      ackTimeoutSeconds: 120,
    });
  });

  it('of a tenant', async () => {
    await openDialog('tenants', 'Create tenant');
    await submit('Create tenant', { Name: '  ' });
    await expectMarked({ Name: 'must not be empty' });
    await save('Create tenant', { Name: ' acme ' });
    await visit('tenant?name=acme', 'Save');
    await submit('Save', { Connections: '1.000', 'Size of all queues': '1,5 GB' });
    await expectMarked({ Connections: 'whole number', 'Size of all queues': 'without a comma' });
    await save('Save', { Connections: '1,000', 'Size of all queues': ' 1.5 GB ' });
    expect((await get('tenants/acme')).quotas).toEqual({ connectionsMax: 1_000, queuedBytesMax: 1.5e9 });
  });

  it('of a user and of rules', async () => {
    await openDialog('users', 'Add user');
    await submit('Add user', { Name: 'ann ', Password: 'secret ' });
    await expectMarked({ Password: 'begins or ends with a blank' });
    await save('Add user', { Password: 'secret' });
    expect((await get('users')).items).toMatchObject([{ name: 'ann' }]);
    const rules = 'Rules, one in each line; the first that matches decides';
    await openDialog('users', 'Add rules');
    await submit('Add rules', { Name: 'ann', [rules]: 'deny all a\r\npermit b' });
    await expectMarked({ [rules]: 'Line 2' });
    await submit('Add rules', { [rules]: 'deny all a/#/b' });
    await expectMarked({ [rules]: '' });
    await save('Add rules', { [rules]: 'deny all a \r\n deny all b\r\n' });
    expect((await get('access-rules')).items).toMatchObject([{ rules: [{ topic: 'a' }, { topic: 'b' }] }]);
  });

  it('of rules that look mistyped, which keep their meaning through a change', async () => {
    const rules = [{ permission: 'allow', action: 'publish', topic: 'retain=true cmd/#' }];
    await api.send('PUT /api/v1/access-rules/all?tenant=typos', { rules });
    await visit('users?tenant=typos', 'Cancel');
    await sees('looks mistyped');
    await button('Change').click();
    await submit('Change');
    await form.getByText('may allow nothing').waitFor();
    await picture();
    await submit('Save anyway');
    await sees('stored in the tenant typos');
    expect((await get('access-rules?tenant=typos')).items[0].rules).toEqual(rules);
  });

  it('of a deletion, which takes the typed filter and first says how many', async () => {
    const retain = (topic: string) =>
      api.send('POST /api/v1/publish?tenant=site', { topic, payload: 'x', qos: 1, retain: true });
    for (const topic of ['plant/1', ...[...'123456'].map(name => `test/${name}`)]) await retain(topic);
    await visit('retained?tenant=site', 'Cancel');
    await sees('plant/1');
    await page.getByLabel('Topic filter').fill('test/# ');
    await button('Delete all that match').click();
    await sees('This deletes 6 retained messages');
    await button('Cancel').click();
    await form.waitFor({ state: 'detached' });
    await retain('test/7');
    const counting = new Promise<Route>(hold => page.route('**/retained?*', hold, { times: 1 }));
    await button('Delete all that match').click();
    expect(await form.locator(button('Delete all that match')).isDisabled()).toBe(true);
    await (await counting).continue();
    await sees('This deletes 7 retained messages');
    await picture();
    await submit('Delete all that match');
    await sees('Deleted 7 retained messages');
    expect((await get('retained?tenant=site')).items).toMatchObject([{ topic: 'plant/1' }]);
  });

  it('of the deletion of a queue, a session or a tenant, which counts the contents', async () => {
    const device = await connect(broker, { version: 4, clientId: 'absent', clean: false });
    await device.subscribe('counted', { qos: 1 });
    await device.disconnect();
    await api.send('PUT /api/v1/queues/counted?tenant=works', { filter: 'counted' });
    await api.send('PUT /api/v1/users/bob?tenant=works', { password: 'secret' });
    for (const tenant of ['default', 'works'])
      await api.send('POST /api/v1/publish', { tenant, topic: 'counted', payload: '', qos: 1 });
    for (const [address, opener, counts] of [
      ['queues?tenant=works', 'Delete', 'Deletes 1 job of the queue'],
      ['client?id=absent', 'End session', '1 subscription and 1 queued message'],
      ['tenant?name=works', 'Delete', '1 user'],
    ]) {
      await openDialog(address, opener);
      await sees(counts);
      await picture();
      await button('Cancel').click();
    }
  });

  it('of a ban, which keeps a blank that is meant', async () => {
    await openDialog('bans', 'Ban');
    await field('Kind').selectOption('address');
    await submit('Ban', { Who: '192,0,2,1' });
    await expectMarked({ Who: '' });
    await field('Kind').selectOption('clientId');
    await submit('Ban', { Who: 'lamp ' });
    await expectMarked({ Who: 'begins or ends with a blank' });
    await save('Ban');
    expect((await get('bans')).items).toMatchObject([{ who: 'lamp ' }]);
  });

  it('of a subscription, an explanation and a message, whose payload keeps its blanks', async () => {
    const lamp = await connect(broker, { clientId: 'lamp' });
    await openDialog('client?id=lamp', 'Subscribe');
    await submit('Subscribe', { Filter: 'home/#/x' });
    await expectMarked({ Filter: '' });
    await save('Subscribe', { Filter: 'home/lamp ' });
    await visit('client?id=lamp', 'Explain');
    await submit('Explain', { Topic: 'home/lamp', 'Payload size (optional)': '1,5kB' });
    await expectMarked({ 'Payload size (optional)': 'without a comma' });
    await save('Explain', { 'Payload size (optional)': '1.5kB' });
    await visit('topics', 'Publish');
    await submit('Publish', { Topic: 'home/#', Payload: ' on\n' });
    await expectMarked({ Topic: '' });
    await save('Publish', { Topic: 'home/lamp' });
    await visit('try', 'Connect');
    await save('Connect', { Address: ` ws://127.0.0.1:${broker.ports.ws}/mqtt ` });
    await visit('try', 'Publish');
    await save('Publish', { Topic: 'home/lamp ', Payload: ' off ' });
    expect(await lamp.receiveTexts(2)).toEqual([' on\n', ' off ']);
  });

  it('of a chain', async () => {
    await openDialog('logins', 'Set up');
    await button('JSON Web Token').click();
    await unfold();
    await submit('Save', {
      'Shared secret': 's'.repeat(40),
      Audience: 'a,b',
      'Allowed algorithms': 'HS256,HS1',
      'Allowed clock difference': '2min',
    });
    await expectMarked({ 'Allowed algorithms': 'signature algorithm' });
    await save('Save', { 'Allowed algorithms': 'HS256,HS512' });
    expect((await get('definitions')).chains[0].links[1]).toMatchObject({
      audience: ['a', 'b'],
      algorithms: ['HS256', 'HS512'],
      leewaySeconds: 120,
    });
  });

  it('of a sink and of rules for all tenants, which stay so when they are changed', async () => {
    await openDialog('bridges', 'Add bridge');
    await field('Target').selectOption('HTTP server');
    await field('Tenant').selectOption('All tenants');
    await picture();
    await save('Save', { Name: 'all', URL: `http://127.0.0.1:${server.port}`, 'Topic filter': 'up/#' });
    await page.locator('dd', { hasText: 'All tenants' }).waitFor();
    await picture();
    await button('Change').first().click();
    await save('Save', { 'Topic filter': 'devices/#' });
    expect(await bridge('all')).toMatchObject({ allTenants: true, topics: [{ filter: 'devices/#' }] });

    const rules = 'Rules, one in each line; the first that matches decides';
    await openDialog('users', 'Add rules');
    await field('Tenant').selectOption('All tenants');
    await field('For').selectOption('All clients');
    await save('Add rules', { [rules]: 'deny all secret' });
    await page
      .getByRole('row', { name: /All tenants.*deny all secret/ })
      .getByRole('button', { name: 'Change' })
      .click();
    await picture();
    await submit('Change', { [rules]: 'deny all private' });
    await form.getByRole('button', { name: 'anyway' }).click();
    await form.waitFor({ state: 'detached' });
    expect((await get('access-rules')).items[0]).toMatchObject({ tenant: '', rules: [{ topic: 'private' }] });
  });

  it('that returns a tenant to allowing unmatched topics, and the one that ends it', async () => {
    const rules = [{ permission: 'allow', action: 'all', topic: 'home/#' }];
    // An earlier case has made this tenant deny unmatched topics too.
    await api.send('DELETE /api/v1/tenants/typos');
    await api.send('PUT /api/v1/access-rules/all?tenant=acme', { rules });
    await page.reload();
    await visit('users', 'Cancel');
    await sees('Topics that no rule allows are denied in the tenant acme.');
    await picture();
    await openDialog('users', 'Allow unmatched topics');
    await picture();
    await save('Allow unmatched topics');
    await sees('Topics that no rule matches are allowed for all tenants.');
    expect(await get('access-rules/unmatched')).toMatchObject({ tenants: [], allowing: ['acme'] });
    await openDialog('users', 'Deny unmatched topics');
    await picture();
    await save('Deny unmatched topics');
    expect(await get('access-rules/unmatched')).toMatchObject({ tenants: ['acme'], allowing: [] });
  });

  // This case comes last, because it leaves the page logged in with a key that can only read.
  it('of a key and of its login', async () => {
    await openDialog('keys', 'Create key');
    await submit('Create key', { Name: 'my: key' });
    await expectMarked({ Name: '' });
    await save('Create key', { Name: 'grafana ' });
    const secret = await page.locator('.secret').textContent();
    await button('Log out').click();
    await visit('', 'Log in');
    await save('Log in', { Key: ' grafana', Secret: `${secret} ` });
    await button('Log out').waitFor();
  });
});
