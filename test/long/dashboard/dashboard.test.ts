/**
 * An operator uses the dashboard in Chromium, on a cluster of three with 5,000 clients. With `SHOALMQ_SCREENSHOTS=FOLDER`
 * the pages are saved there as pictures.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { freePort, runCli } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { Operator } from '../../support/e2e/operator.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { QUIET } from '../../support/long/browser.js';
import { Fleet } from '../../support/long/fleet.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const CLIENTS = 5_000;
const MARKUP = '<img src=x onerror=alert(1)>';

describe.skipIf(lacksProgram('chromium'))('the dashboard', () => {
  const hosts: ClusterHost[] = [];
  const fleet = new Fleet();
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;
  let operator: Operator;

  async function newPage(): Promise<Page> {
    const context = await browser.newContext({
      viewport: { width: 1360, height: 900 },
      permissions: ['clipboard-read', 'clipboard-write'],
    });
    context.setDefaultTimeout(DEADLINE_MS);
    const opened = await context.newPage();
    opened.on('pageerror', error => faults.push(error.message));
    opened.on('dialog', dialog => faults.push(`a script ran: ${dialog.message()}`));
    opened.on(
      'request',
      request => request.url().startsWith(hosts[0].port.url) || faults.push(request.url()),
    );
    // Refused requests are part of the tests. Violations of the content security policy are not.
    opened.on('console', message => {
      if (message.type() === 'error' && !message.text().startsWith('Failed to load'))
        faults.push(message.text());
    });
    return opened;
  }

  const open = (title: string) =>
    page.getByRole('navigation', { name: 'Pages' }).getByText(title, { exact: true }).click();
  const press = (name: string, within: Page | Locator = page) =>
    within.getByRole('button', { name, exact: true }).click();
  const fill = (label: string, text: string) =>
    page.getByRole('textbox', { name: label, exact: true }).fill(text);
  const sees = (text: string | RegExp, within: Page | Locator = page) =>
    within.getByText(text).first().waitFor();
  const card = (name: string) => page.getByRole('region', { name, exact: true });

  const dialog = () => page.getByRole('dialog');
  const tenant = (within: Page | Locator = page) => within.getByLabel('Tenant', { exact: true });
  const visit = (address: string) => page.goto(`${hosts[0].port.url}/#/${address}`);

  /** Opens the dialog of an action, fills in its fields, and submits it. */
  async function submit(action: string, within: Page | Locator = page, fields = {}): Promise<void> {
    await press(action, within);
    for (const [label, text] of Object.entries<string>(fields)) await dialog().getByLabel(label).fill(text);
    await press(action, dialog());
  }

  async function confirm(...parameters: Parameters<typeof submit>): Promise<void> {
    await submit(...parameters);
    await dialog().waitFor({ state: 'detached' });
  }

  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined) await page.screenshot({ path: join(folder, `${name}.png`), fullPage: true });
  }

  beforeAll(async () => {
    const webSockets = { 'listeners.ws.enabled': true, 'listeners.ws.port': await freePort() };
    for (const name of ['a', 'b', 'c'])
      hosts.push(await ClusterHost.make(name, hosts[0], name === 'a' ? webSockets : {}));
    await startAll(hosts);
    await expectReplicated(hosts);
    operator = new Operator(hosts[0]);
    await fleet.connect(
      hosts.map(({ broker }) => broker),
      CLIENTS,
    );
    browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    page = await newPage();
  });
  stopAfterAll(() => hosts);
  afterEach(() => expect(faults.splice(0)).toEqual([]));
  afterAll(async () => {
    await browser?.close();
    fleet.close();
  });

  it('asks for a login, and takes the link of the command once', SMOKE, async () => {
    await page.goto(hosts[0].port.url);
    await sees('There is no default password');
    await sees('npx shoalmq dashboard');
    await picture('login');
    const { stdout } = await runCli(['dashboard', '--set', `node.dataDir=${hosts[0].dataDir}`]);
    const link = /http\S+#login=\S+/.exec(stdout)![0];
    await page.goto(link);
    await sees('3 nodes');
    expect(page.url()).not.toContain('login');
    const stranger = await newPage();
    await stranger.goto(link);
    await stranger.getByRole('alert').waitFor();
    await sees('There is no default password', stranger);
    await stranger.close();
  });

  it('lists, pages and searches the clients of all nodes', SMOKE, async () => {
    await open('Clients');
    await sees('sensor-0000');
    await picture('clients');
    await press('Next');
    await sees('5,000 connected in all tenants, and 0 stored sessions without a connection');
    await page.getByRole('link', { name: 'sensor-0050' }).click();
    await sees('Keep-alive');
    await page.goBack();
    await sees('51 to 100');
    const colleague = await page.context().newPage();
    await colleague.goto(page.url());
    await sees('51 to 100', colleague);
    await colleague.close();
    await fill('Text', 'sensor-4*');
    await page.keyboard.press('Enter');
    await sees('The search has no wildcards');
    await fill('Text', 'sensor-499');
    await page.keyboard.press('Enter');
    await sees('sensor-4990');
    expect(await page.locator('tbody tr').count()).toBe(10);
  });

  it('explains why a client gets nothing, subscribes for it, and kicks it', SMOKE, async () => {
    const lamp = await connect(hosts[1].broker, { version: 5, clientId: 'lamp', clean: false, expiry: 600 });
    await lamp.subscribe('home/lamp/set', { qos: 1 });
    await fill('Text', 'lamp');
    await press('Search');
    await page.getByRole('link', { name: 'lamp', exact: true }).click();
    await fill('Topic', 'home/light/set');
    await press('Explain');
    const answer = card('Would this client get a message?');
    await sees((await operator.explain('lamp', 'home/light/set')).summary, answer);
    await picture('client');
    await confirm('Subscribe', page, { Filter: 'home/light/#' });
    await sees('home/light/#', card('Subscriptions'));
    await operator.ask('POST /publish', {}, { topic: 'home/light/set', payload: 'on' });
    await lamp.receive({ payload: 'on' });
    await confirm('Kick');
    await lamp.expect('disconnect');
    await operator.ask('POST /publish', {}, { topic: 'home/light/set', payload: 'waits', qos: 1 });
    await sees('waits', card('Queued messages'));
    await confirm('End session');
    expect((await operator.send('GET /clients/lamp')).status).toBe(404);
    await sees('The client has no connection and no stored session');
    // The only red box is the answer of Explain.
    await sees((await operator.explain('lamp', 'home/light/set')).summary, answer);
    expect(await page.getByRole('alert').allTextContents()).toEqual(
      await answer.getByRole('alert').allTextContents(),
    );
    await page.getByRole('link', { name: 'All clients' }).click();
    expect(await tenant().inputValue()).toBe('');
  });

  it('shows client ids, topics and payloads as text, and binary payloads as such', async () => {
    const client = await connect(hosts[2].broker, { version: 5, clientId: `${MARKUP}\u202e/?#` });
    await client.publish(`odd/${MARKUP}`, MARKUP, { qos: 1, retain: true });
    await client.publish('odd/bytes', Buffer.from([0, 0xff, 0x10]), { qos: 1, retain: true });
    await open('Clients');
    await page.getByRole('link', { name: `${MARKUP}\\u{202e}/?#` }).click();
    await sees('MQTT 5', card('Connection'));
    await open('Retained');
    const row = page.getByRole('row').filter({ hasText: `odd/${MARKUP}` });
    expect(await row.getByRole('cell').nth(1).textContent()).toBe(MARKUP);
    await sees('binary 00 ff 10');
    expect(await page.locator('main img').count()).toBe(0);
    await picture('retained');
    await confirm('Delete', row);
    expect((await operator.all('/retained', { filter: 'odd/#' })).map(({ topic }) => topic)).toEqual([
      'odd/bytes',
    ]);
  });

  it('shows the tree of topics with live values from another node', async () => {
    const client = await connect(hosts[1].broker, { version: 5 });
    await open('Topics');
    await page.getByText('live', { exact: true }).waitFor();
    await client.publish('weather/wind', '7 knots', { qos: 1 });
    await page.getByRole('button', { name: 'weather' }).click();
    await sees('7 knots');
    await page.getByRole('button', { name: 'wind' }).click();
    await client.publish('weather/wind', '9 knots', { qos: 1 });
    await sees('9 knots', page.locator('pre'));
    await page.getByRole('button', { name: 'plant' }).click();
    await page.getByRole('button', { name: 'line-1' }).click();
    await picture('topics');
  });

  it('formats, copies, lists and charts the values of a topic, and publishes to it', async () => {
    await visit('topics?filter=lab/%23&topic=lab/oven');
    await page.reload();
    await page.getByText('live', { exact: true }).waitFor();
    await hosts[0].ask('POST', '/api/v1/publish?tenant=other', { topic: 'lab/oven', payload: '{"heat":1}' });
    const payloadWith = (heat: number) => `{"ts":9007199254740993,"heat":${heat},"note":"${MARKUP}"}`;
    for (const heat of [180.5, 220]) {
      await fill('Payload', payloadWith(heat));
      await press('Publish');
      await sees(`"heat": ${heat},`, page.locator('pre'));
    }
    await sees('Published to lab/oven in the tenant default');
    expect(await page.locator('pre').textContent()).toBe(
      `{\n  "ts": 9007199254740993,\n  "heat": 220,\n  "note": "${MARKUP}"\n}\n`,
    );
    expect(await page.locator('mark').allTextContents()).toEqual(['220']);
    await page.getByRole('img', { name: 'Chart of heat' }).waitFor();
    await sees('from 180.5 to 220');
    const values = page.getByRole('list', { name: 'Last values' }).getByRole('button');
    expect(await values.count()).toBe(2);
    await values.last().press('Enter');
    await press('Copy payload');
    await sees('Copied.');
    expect(await page.evaluate('navigator.clipboard.readText()')).toBe(payloadWith(180.5));
  });

  it('loads a seventh tab, because older tabs stop their traces', async () => {
    const tabs: Page[] = [];
    while (tabs.length < 7) {
      tabs.push(await page.context().newPage());
      await tabs.at(-1)!.goto(`${hosts[0].port.url}/#/topics?filter=quiet`);
      await tabs.at(-1)!.getByText('live', { exact: true }).waitFor();
    }
    await sees('This tab has stopped following', tabs[0]);
    for (const tab of tabs) await tab.close();
  });

  it('lists subscriptions and listeners, and warns of a tenant that does not exist', async () => {
    await visit('subscriptions?text=plant/line-2/sensor-0001/set');
    await sees('plant/line-2/sensor-0001/#');
    expect(await page.locator('tbody tr').count()).toBe(1);
    await visit('clients?tenant=Default');
    await sees('There is no tenant Default');
    await tenant().selectOption('All tenants');
    await sees('sensor-0000');
    await open('Listeners');
    await sees(`:${hosts[2].broker.ports.tcp}`, card('Node c'));
    await sees('1,666', card('Node c'));
  });

  it('bans a client id, traces its refusal, and lifts the ban', async () => {
    const client = await connect(hosts[2].broker, { version: 5, clientId: 'noisy' });
    await open('Bans');
    await confirm('Ban', page, { Who: 'noisy', Reason: 'It floods its topic.' });
    await client.expect('disconnect');
    await sees('It floods its topic.', page.getByRole('table'));
    await picture('bans');
    await open('Trace');
    await fill('Text', 'noisy');
    await press('Start');
    await page.getByText('live', { exact: true }).waitFor();
    await expect(connect(hosts[2].broker, { version: 5, clientId: 'noisy' })).rejects.toThrow();
    await sees(/banned/i, page.getByRole('table'));
    await picture('trace');
    await open('Bans');
    await confirm('Remove');
    await sees('Nobody is banned');
  });

  it('finds a refused device without its id, and shows its names as text', SMOKE, async () => {
    await operator.ask('POST /bans', {}, { kind: 'user', who: MARKUP });
    const device = { version: 5, clientId: `9f3a${MARKUP}`, username: MARKUP } as const;
    await eventually(() => expect(connect(hosts[0].broker, device)).rejects.toThrow());
    await visit('refusals');
    const cause = page.getByRole('region', { name: /^The user.* is banned/ });
    await sees('shoalmq ban remove', cause);
    await picture('refusals');
    await cause.getByRole('link', { name: device.clientId }).click();
    await sees('refused its CONNECT');
    await open('Bans');
    await confirm('Remove');
  });

  it('changes a queue without resetting it, and adds none over it', async () => {
    const api = new ApiClient(hosts[0].broker);
    await api.send('PUT /api/v1/queues/print', { filter: 'print/#', ageSecondsMax: 99, order: 'topic' });
    await open('Queues');
    await confirm('Change', card('print'), { 'Time for': '77' });
    await picture('queues');
    await submit('Add queue', page, { Name: 'print', 'Topic filter': 'print/#' });
    await sees('exists already', dialog());
    await press('Cancel', dialog());
    expect((await api.send('GET /api/v1/queues/print')).body).toMatchObject({
      order: 'topic',
      ageSecondsMax: 99,
      ackTimeoutSeconds: 77,
      attemptsMax: 5,
    });
    await api.send('DELETE /api/v1/queues/print');
  });

  it('creates a tenant, limits it, gives it a user and rules, suspends it and deletes it', async () => {
    const stored = async (path: string) => hosts[0].ask('GET', `/api/v1/${path}`);
    await open('Tenants');
    await page.getByRole('link', { name: 'default', exact: true }).waitFor();
    await picture('tenants');
    await confirm('Create tenant', page, { Name: 'acme' });
    await fill('Size of all queues', 'much');
    await press('Save');
    await sees('takes a size such as 10 MB', page.getByRole('alert'));
    await fill('Size of all queues', '10MB');
    await fill('Longest session expiry', '2h');
    await press('Save');
    await sees('Saved 2 settings of the tenant acme');
    expect(await stored('tenants/acme')).toMatchObject({
      quotas: { queuedBytesMax: 10_000_000 },
      limits: { sessionExpirySecondsMax: 7_200 },
    });
    await picture('tenant');
    await open('Users');
    await tenant().selectOption('acme');
    await confirm('Add user', page, { Name: MARKUP, Password: 'secret' });
    await sees(MARKUP, card('Users'));
    await submit('Add rules', page, { Name: 'bob', 'Rules, one': 'allow all old/#' });
    await sees('No stored user is named bob', dialog());
    await press('Save anyway');
    await dialog().waitFor({ state: 'detached' });
    const rules = 'deny all home/secret/#\nallow publish qos=0,1 retain=false home/#';
    await submit('Add rules', page, { Name: 'bob', 'Rules, one': rules });
    await sees('allow all old/#', dialog());
    await press('Save anyway');
    await sees('allow publish qos=0,1 retain=false home/#', card('Access rules').getByRole('table'));
    await sees('Authentication is not required', card('Users'));
    await picture('users');
    await confirm('Change');
    expect((await stored('access-rules')).items).toMatchObject([
      {
        tenant: 'acme',
        name: 'bob',
        rules: [{ permission: 'deny' }, { qos: [0, 1], retain: false, topic: 'home/#' }],
      },
    ]);
    for (const title of ['Users', 'Access rules']) await confirm('Delete', card(title));
    await sees('There are no stored users');
    await sees('There are no stored rules');
    await visit('tenant?name=acme');
    await confirm('Suspend');
    await press('Resume');
    await sees('is active again');
    await confirm('Delete');
    await page.getByRole('button', { name: 'Create tenant' }).waitFor();
    await expect(stored('tenants/acme')).rejects.toThrow();
  });

  it('has an MQTT client that subscribes and publishes', async () => {
    await open('MQTT client');
    await eventually(async () => expect(await page.getByLabel('Address').inputValue()).toMatch(/^ws:/));
    await press('Connect');
    await press('Subscribe');
    await page.getByRole('button', { name: 'Unsubscribe from demo/#' }).waitFor();
    await press('Publish');
    await sees('it works', card('Received messages'));
    await picture('mqtt-client');
  });

  it('makes a key, whose holder sees only what its role allows', async () => {
    await open('API keys');
    await confirm('Create key', page, { Name: 'support' });
    const secret = await page.locator('.secret').textContent();
    await picture('keys');
    const viewer = await newPage();
    await viewer.goto(`${hosts[0].port.url}/#/client?id=sensor-0001`);
    await viewer.getByLabel('Key', { exact: true }).fill('support');
    await viewer.getByLabel('Secret').fill(secret!);
    await press('Log in', viewer);
    await sees('Keep-alive', viewer);
    expect(await viewer.getByText(/^(Kick|End session|API keys)$/).count()).toBe(0);
    await confirm('Delete');
    await sees('Your session has ended', viewer);
    await viewer.close();
  });

  it('shows the figures of the cluster, in light and dark', async () => {
    await open('Overview');
    await page.locator('.tiles').getByText('5,000', { exact: true }).first().waitFor();
    await page.locator('canvas').nth(2).waitFor();
    await picture('overview');
    await press('Dark');
    await picture('overview-dark');
    await press('Light');
  });

  it('shows dead letters, sends one again, and deletes the rest', async () => {
    await operator.ask('PUT /queues/late', {}, { filter: 'late', ageSecondsMax: 1 });
    for (const payload of [MARKUP, 'second'])
      await operator.ask('POST /publish', {}, { topic: 'late', payload, qos: 1 });
    await visit('');
    await sees('The queue late has 2 dead letters');
    await operator.ask('PUT /queues/late', {}, { filter: 'late' });
    await page.locator('.finding', { hasText: 'has 2 dead letters' }).getByRole('link').click();
    for (const name of ['queue/late', 'late'])
      await page.getByRole('link', { name, exact: true }).first().click();
    await sees('Dead letter 1 of queue/late');
    await sees(MARKUP);
    await picture('dead-letter');
    await confirm('Send again');
    await confirm('Delete all');
    await sees('There are no dead letters');
    await operator.sees('$bridge/queue/late', { queuedMessages: 1 });
    await operator.ask('DELETE /queues/late');
  });

  it('lists and deletes a delayed message', async () => {
    await operator.ask('POST /publish', {}, { topic: '$delayed/3600/lamp', payload: 'off', qos: 1 });
    await visit('delayed');
    await confirm('Delete', page.getByRole('row', { name: 'lamp' }));
    await sees('No delayed message matches');
  });

  it.each([390, 1360])('fits every page into a width of %i pixels', async width => {
    await page.setViewportSize({ width, height: 900 });
    const lists = ['', 'clients', 'subscriptions', 'retained', 'tenants', 'cluster', 'listeners'];
    const details = [
      'client?id=sensor-0001',
      'topics?topic=plant/line-1/sensor-0000/temperature',
      'trace?by=topic&text=plant/%23',
    ];
    const others = [
      'try',
      'users',
      'logins',
      'bans',
      'keys',
      'bridges',
      'lag',
      'queues',
      'dead-letters',
      'delayed',
      'tenant?name=default',
    ];
    for (const address of [...lists, ...details, ...others]) {
      await visit(address);
      await page.reload();
      await (others.includes(address) ? page.locator('.card') : page.locator('tbody td')).first().waitFor();
      await page.getByText('Loading…').first().waitFor({ state: 'detached' });
      const tooWide = `[...document.querySelectorAll('html, .table')].filter(one => one.scrollWidth > one.clientWidth).length`;
      expect(await page.evaluate(tooWide), address).toBe(0);
      await picture(`${width}-${address.split('?')[0] || 'overview'}`);
    }
  });

  it('shows the nodes and their ranges, and drains a node', async () => {
    await open('Cluster');
    await page.getByRole('table').getByRole('img', { name: 'leader' }).nth(2).waitFor();
    await card("The doctor's findings").locator('.notice').first().waitFor();
    await card('Last backup').getByText('No backup is recorded').waitFor();
    await new ApiClient(hosts[1]!.broker).send('PUT /api/v1/backups/last', {
      file: '/backups/<b>',
      bytes: 5000,
    });
    await card('Last backup').getByText('/backups/<b>').waitFor();
    await picture('cluster');
    fleet.close();
    await confirm('Drain', card('c'), { Notice: '1' });
    await card('c').getByText('drained', { exact: true }).waitFor();
    await open('Overview');
    await sees(/drain/, card('Nodes').getByRole('row', { name: /^c / }));
    await picture('overview-drained');
    await open('Cluster');
    await confirm('Undrain', card('c'));
    await card('c').getByText('serving', { exact: true }).waitFor();
  });

  it('is red while another node or its own does not answer', async () => {
    const health = (tone: string) => card('Health').and(page.locator(`.${tone}`));
    await open('Overview');
    for (const [host, text] of [
      [hosts[2], /\bc\b/],
      [hosts[0], /This node does not answer/],
    ] as const) {
      host.signal('SIGSTOP');
      await sees(text, health('bad')).finally(() => host.signal('SIGCONT'));
      await health('bad').waitFor({ state: 'detached' });
    }
  });

  it('is under 250 kB compressed, and forgets its session at a logout', async () => {
    let bytes = 0;
    for (const name of ['page.html', 'dashboard.js', 'mqtt.js', 'style.css', 'icon.svg']) {
      const { status, headers } = await fetch(`${hosts[0].port.url}/dashboard/${name}`, {
        headers: { Connection: 'close' },
      });
      expect([status, headers.get('content-encoding')]).toEqual([200, 'gzip']);
      expect(headers.get('content-security-policy')).toContain("default-src 'none'");
      bytes += Number(headers.get('content-length'));
    }
    expect(bytes).toBeLessThan(250_000);
    await press('Log out');
    await sees('There is no default password');
    await page.reload();
    await sees('There is no default password');
  });
});
