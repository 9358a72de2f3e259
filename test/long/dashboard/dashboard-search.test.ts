/**
 * Looks for stale topics, busy topics and users on a lone node in Chromium. With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are
 * saved there as pictures, of which `topics-1280.png` is docs/pictures/topics.png.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, freePort } from '../../support/e2e/broker.js';
import { connect, cutAllClients, sleep } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { DAY_MS, restartBehind, retain } from '../../support/e2e/past-messages.js';
import { downloadOf, QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const PICTURES = process.env.SHOALMQ_SCREENSHOTS;

describe.skipIf(lacksProgram('chromium'))('the dashboard of a lone node', () => {
  const broker = new Broker({
    transports: ['tcp', 'ws'],
    set: { 'admin.port': 0, 'limits.packetBytesMax': 8_000_000 },
  });
  const api = new ApiClient(broker);
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;

  const button = (name: string) => page.getByRole('button', { name, exact: true });
  const sees = (text: string) => page.getByText(text).first().waitFor();
  const visit = (address: string) => page.goto(new URL(`#/${address}`, page.url()).href);
  const shows = (selector: string, texts: readonly string[]) =>
    eventually(async () => expect(await page.locator(selector).allTextContents()).toEqual(texts));

  async function follow(query: string): Promise<void> {
    await visit(`topics?${query}`);
    await page.getByText('live', { exact: true }).waitFor();
  }

  async function expectToFit(name: string): Promise<void> {
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 900 });
      if (PICTURES !== undefined)
        await page.screenshot({ path: join(PICTURES, `${name}-${width}.png`), animations: 'disabled' });
      await eventually(async () =>
        expect(await page.evaluate('document.documentElement.scrollWidth'), name).toBe(width),
      );
    }
  }

  async function openTab(address: string, context = page.context()): Promise<Page> {
    const tab = await browser.newPage({ storageState: await context.storageState() });
    onTestFinished(() => tab.close());
    tab.setDefaultTimeout(DEADLINE_MS);
    await tab.goto(address);
    return tab;
  }

  beforeAll(async () => {
    await broker.start();
    await restartBehind(broker, 40 * DAY_MS);
    await retain(broker, ['meters/1', 'meters/2', 'meters/3']);
    await restartBehind(broker, DAY_MS);
    await (await connect(broker, { version: 5, clientId: 'gauge-stuck' })).publish('gauges', '1', { qos: 1 });
    await restartBehind(broker, 0);
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    page = await browser.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto(/http\S+#login=\S+/.exec((await api.run('dashboard')).stdout)![0]);
    await sees('Healthy');
  });
  afterEach(async () => {
    cutAllClients();
    await visit('bans');
    await sees('Nobody is banned');
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), broker.kill9()]);
    broker.removeFiles();
  });

  it('lists stale topics, and deletes by the chosen age even before a search', async () => {
    await retain(broker, ['meters/4']);
    await visit('retained?olderThan=2592000');
    await shows('td:first-child', ['meters/1', 'meters/2', 'meters/3']);
    await expectToFit('stale');
    await visit('retained');
    await sees('meters/4');
    await page.getByLabel('Older than').selectOption('7 d');
    await button('Delete all that match').click();
    await sees('This deletes 3 retained messages');
    await expectToFit('deletion');
    await retain(broker, ['meters/2']);
    const request = page.waitForRequest(one => one.method() === 'DELETE');
    await page.getByRole('dialog').locator(button('Delete all that match')).click();
    expect((await request).url()).toContain('publishedBeforeMs');
    await sees('Deleted 2 retained messages');
    await page.getByLabel('Older than').selectOption('Any age');
    await button('Search').click();
    await shows('td:first-child', ['meters/2', 'meters/4']);
  });

  it('keeps the values of topics during a visit to another page, and finds retained topics', async () => {
    const device = await connect(broker, { version: 5, clientId: 'oven-1' });
    const publish = (topic: string, payload: string) =>
      device.publish(`plant/${topic}`, payload, { qos: 1, retain: true });
    await publish('line-2/Recipe', 'rye bread');
    await page.reload();
    await follow('topic=plant/line-1/oven');
    for (let at = 0; at < 40; at++) {
      await publish(
        'line-1/oven',
        `{"celsius":${(220 - 60 * 0.9 ** at * Math.cos(at / 3)).toFixed(1)},"fan":"on"}`,
      );
      if (at % 2 === 0) await publish('line-1/belt', '{"speed":0.4}');
      if (at % 5 === 0) await publish('line-2/mixer', '{"rpm":90}');
      // A chart spans at least ten seconds.
      if (PICTURES !== undefined) await sleep(250);
    }
    await publish('line-1/door', 'closed');
    await sees('69 messages');
    await page.getByLabel('Sort by').selectOption('Most messages');
    await page.getByRole('button', { name: 'line-2' }).click();
    await sees('rye bread');
    await expectToFit('topics');
    await visit('bans');
    await sees('Nobody is banned');
    await publish('line-1/door', 'ajar');
    await follow('topic=plant/line-1/oven');
    await sees('Last values (40)');
    await sees('It has missed those in between');
    await sees('ajar');
    await page.getByLabel('Find in the tree').fill('rECIPE');
    await shows('.level > bdi', ['plant/line-2/Recipe']);
    await follow('tenant=other');
    await sees('0 messages');
  });

  it('sorts the tree by its counts, also beyond the levels that it shows', async () => {
    const device = await connect(broker, { version: 5 });
    await follow('filter=fleet/%23');
    const quiet = Array.from({ length: 120 }, (_, at) => `sensor-${at}`);
    for (const name of [...quiet, 'wide/a', 'wide/b', 'talker', 'talker', 'talker'])
      await device.publish(`fleet/${name}`, '1', { qos: 1 });
    await sees('125 messages');
    await page.getByRole('button', { name: 'fleet' }).click();
    for (const [label, first] of Object.entries({
      Name: 'sensor-0',
      'Most live topics': 'wide',
      'Most messages': 'talker',
    })) {
      await page.getByLabel('Sort by').selectOption({ label });
      await shows('.tree ul ul > li:first-child > .level > bdi', [first]);
    }
    await expectToFit('sorted');
  });

  it('finds users with their rules, and names tenants only once there is a second', async () => {
    const rules = [{ permission: 'deny', action: 'all', topic: 'a' }];
    await api.send('PUT /api/v1/access-rules/all', { rules });
    for (const name of ['lamp-1', 'pump-1']) {
      await api.send(`PUT /api/v1/users/${name}`, { password: 'secret' });
      await api.send(`PUT /api/v1/access-rules/users/${name}`, { rules });
    }
    await visit('users');
    await page.getByLabel('Find users and rules').fill('PUMP');
    await button('Search').click();
    await shows('td:first-child', ['pump-1', 'All clients ', 'User pump-1']);
    await shows('th:text-is("Tenant")', []);
    await expectToFit('users');
    await api.send('PUT /api/v1/users/pump-2?tenant=acme', { password: 'secret' });
    await shows('td[data-title="Tenant"]', ['acme', 'default']);
  });

  it('has no column for the node', async () => {
    await (await connect(broker, { version: 5 })).subscribe('alerts/#');
    await visit('subscriptions');
    await sees('alerts/#');
    await shows('th:text-is("Node")', []);
  });

  it('marks the devices that the Overview counts as silent', async () => {
    await connect(broker, { version: 5, clientId: 'gauge-stuck' });
    await (await connect(broker, { version: 5, clientId: 'gauge-well' })).publish('gauges', '1', { qos: 1 });
    await eventually(async () =>
      expect((await api.send('GET /api/v1/devices?view=silent&prefix=gauge')).body.total).toBe(2),
    );
    await visit('clients?view=silent&prefix=gauge');
    await shows('td:first-child', ['gauge-stuck', 'gauge-well']);
    await shows('tr:has(.badge) td:first-child', ['gauge-stuck']);
  });

  it('finds a lost device without a stored session under All', async () => {
    await connect(broker, { version: 5, clientId: 'boiler-7' });
    cutAllClients();
    await eventually(async () =>
      expect((await api.send('GET /api/v1/devices/boiler-7')).body.state).toBe('lost'),
    );
    await visit('clients?text=boiler');
    await sees('1 device whose id begins with boiler has left');
    await shows('td:first-child', ['boiler-7']);
    await expectToFit('search-gone');
    await visit('clients?text=boiler&connected=true');
    await sees('Upper and lower case differ');
  });

  it.each([
    ['', []],
    ['by-hand', ['disconnected']],
  ])('leaves no lost device when its MQTT client with the id %j is reloaded', async (clientId, states) => {
    await visit('try');
    await eventually(async () => expect(await page.getByLabel('Address').inputValue()).toMatch(/^ws:/));
    if (clientId !== '') await page.getByLabel('Client id').fill(clientId);
    await button('Connect').click();
    const id = (await page.getByText(/^connected as ./).textContent())!.replace('connected as ', '');
    await page.reload();
    await eventually(async () =>
      expect((await api.send(`GET /api/v1/devices/${id}`)).body.connections[0].by).toBeDefined(),
    );
    const { items } = (await api.send(`GET /api/v1/devices?view=gone&prefix=${id}`)).body;
    expect(items.map(({ state }) => state)).toEqual(states);
  });

  it("asks a device of another tenant from the device's page, on a phone", async () => {
    await api.send('PUT /api/v1/users/pump?tenant=acme', { password: 'secret' });
    await api.send('PUT /api/v1/definitions/chains/login', { links: [{ kind: 'users' }], anonymous: true });
    const pump = await connect(broker, {
      version: 5,
      clientId: 'pump',
      username: 'acme/pump',
      password: 'secret',
    });
    await pump.subscribe('pump/get');
    await visit('client?id=pump&of=acme');
    await page.getByRole('link', { name: 'Ask this device' }).click();
    await sees('pump subscribes to pump/get.');
    await page.getByLabel('Topic', { exact: true }).fill('pump/get');
    await expectToFit('request');
    await button('Send').click();
    await pump.receive({ topic: 'pump/get' });
  });

  const inAcme = (clientId: string, user = 'pump') =>
    connect(broker, { version: 5, clientId, username: `acme/${user}`, password: 'secret' });
  const link = (name: string) => page.getByRole('link', { name }).first();

  it('finds a device that has left in its own tenant, beside a connected one with its id', async () => {
    await connect(broker, { version: 5, clientId: 'door-2' });
    for (const id of ['door-2', 'gate-1']) await (await inAcme(id)).disconnect();
    await visit('clients?text=door-2');
    await shows('td[data-title="State"]', ['connected', 'disconnected']);
    await expectToFit('two-doors');
    await visit('clients?text=gate-1&connected=true');
    await link('Ask why this client id is absent').click();
    await sees('Tenant acme');
    await sees('It left');
    await page.getByRole('main').getByRole('link', { name: 'Trace' }).click();
    expect(await page.getByLabel('Tenant').inputValue()).toBe('acme');
  });

  it("tells another user's attempt from a disconnect, names a refused filter, and bans the device's user", async () => {
    const rules = [
      { permission: 'deny', action: 'all', topic: 'secret/#' },
      { permission: 'allow', action: 'all', topic: 'open/#' },
    ];
    await api.send('PUT /api/v1/users/eve?tenant=acme', { password: 'secret' });
    await api.send('PUT /api/v1/access-rules/all?tenant=acme', { rules, force: true });
    const valve = await inAcme('valve');
    await valve.subscribe('other/#').catch(() => undefined);
    await expect(inAcme('valve', 'eve')).rejects.toThrow();
    await visit('client?id=valve&of=acme');
    await sees('Last refused attempt');
    await sees('as the user eve');
    await page
      .getByText(/subscription to other.# was refused .*nothing in the stored rules allows/)
      .waitFor();
    await expectToFit('refused');
    await button('Ban').click();
    await page.getByLabel('Kind').selectOption('User');
    await eventually(async () => expect(await page.getByLabel('Who').inputValue()).toBe('pump'));
    await page.getByRole('dialog').locator(button('Ban')).click();
    await valve.expect('disconnect');
    await api.send('DELETE /api/v1/bans/user/pump?tenant=acme');
    await visit('refusals?text=valve');
    await sees('with End session on its page');
    await sees('Ban the old user first');
  });

  it('shows figures of one scope for a sink for all tenants, and says what MQTT 3.1.1 cannot know', async () => {
    const [port, topics] = [await freePort(), [{ filter: 'unused' }]];
    const put = (name: string, settings: object) =>
      api.send(`PUT /api/v1/definitions/bridges/${name}`, { settings });
    await put('all', { url: `http://127.0.0.1:${port}/token`, allTenants: true, topics });
    await put('old', { url: `mqtt://127.0.0.1:${port}`, tenant: 'acme', version: '3.1.1', topics });
    await inAcme('only-one');
    await visit('bridges?tenant=acme');
    await sees('a message counts as sent even if the other broker discards it');
    await link('counted only for all tenants').waitFor();
    await expectToFit('bridges');
    await page.getByRole('region', { name: 'all' }).locator(button('Change')).click();
    await page.getByLabel('URL', { exact: true }).fill(`http://127.0.0.1:${await freePort()}/(not shown)`);
    await button('Save').click();
    await sees('again in full, with the part that is not shown');
    await button('Cancel').click();
    // The sessions of the bridges are no connections of the tenant.
    await visit('clients?tenant=acme');
    await sees('1 connected in this tenant');
    for (const name of ['all', 'old']) await api.send(`DELETE /api/v1/definitions/bridges/${name}`);
  });

  it('says that a delayed message has gone during the question', async () => {
    await visit('delayed');
    await sees('No delayed message matches');
    await api.send('POST /api/v1/publish', { topic: '$delayed/3600/soon', payload: 'x', qos: 1 });
    await button('Delete').click();
    await sees('unless you delete it before then');
    await api.send('DELETE /api/v1/delayed?filter=soon');
    await page.getByRole('dialog').locator(button('Delete')).click();
    await sees('has been published or deleted meanwhile');
    await button('Cancel').click();
  });

  it('sends neither a part of a name nor a wildcard as a topic, and names the deletion of a retained message', async () => {
    await follow('');
    await page.getByLabel('Find in the tree').pressSequentially('boiler');
    await link('Search the archive').click();
    await page.waitForURL(/#\/archive$/);
    await page.goBack();
    expect(await page.getByLabel('Find in the tree').inputValue()).toBe('boiler');
    await page.getByLabel('Topic', { exact: true }).fill('lamp');
    await page.getByLabel('Retain', { exact: true }).check();
    await button('Publish').click();
    await button('Delete the retained message').waitFor();
    await visit('try');
    await eventually(async () => expect(await page.getByLabel('Address').inputValue()).toMatch(/^ws:/));
    await button('Connect').click();
    await page.getByLabel('Topic', { exact: true }).fill('demo/#');
    await button('Publish').click();
    await sees('only a subscription may have + or #');
    await sees('connected as');
  });

  it.each(['topics?filter=flood/%23&topic=flood/end', 'trace?by=topic&text=flood/%23', 'try'])(
    'keeps up with 2,000 messages a second on %s, and pauses',
    async address => {
      const device = await connect(broker, { version: 5 });
      await visit(address);
      if (address === 'try') {
        await eventually(async () => expect(await page.getByLabel('Address').inputValue()).toMatch(/^ws:/));
        await button('Connect').click();
        await page.getByLabel('Filter').fill('flood/#');
        await button('Subscribe').click();
        await button('Unsubscribe from flood/#').waitFor();
      }
      const isLive = () => page.getByText('live', { exact: true }).waitFor();
      await isLive();
      // A trace skips the events beyond its own rate.
      const arrives = (payload: string) =>
        eventually(async () => {
          await device.publish('flood/end', payload, { qos: 1 });
          expect(await page.getByText(payload).count()).toBeGreaterThan(0);
        });
      await page.evaluate(`
        window.changesMs = [];
        new MutationObserver(() => changesMs.push(performance.now()))
          .observe(document.querySelector('main'), { subtree: true, childList: true, characterData: true })`);
      const beganMs = performance.now();
      for (let sent = 0; sent < 6_000; sent++) {
        device.post(`flood/${sent % 50}`, JSON.stringify({ sent, rest: 'x'.repeat(900) }));
        if (sent % 20 === 0) await sleep(Math.max(0, beganMs + sent / 2 - performance.now()));
      }
      await arrives('after the flood');
      // The work depends on the time, and not on the number of messages.
      const changesMs = await page.evaluate<number[]>('changesMs');
      expect(changesMs.length).toBeLessThan(10 + (changesMs.at(-1)! - changesMs[0]) / 100);
      await button('Pause').click();
      await button('Resume').waitFor();
      const reader = await connect(broker, { version: 5 });
      await reader.subscribe('flood/end');
      await device.publish('flood/end', 'during the pause', { qos: 1 });
      await reader.receive({ payload: 'during the pause' });
      if (address === 'try') await sees('arrived during a pause');
      await expectToFit(`paused-${address.split('?')[0]}`);
      await button('Resume').click();
      await isLive();
      await sees('after the flood');
      await arrives('after the pause');
      expect(await page.getByText('during the pause').count()).toBe(0);
    },
  );

  it('downloads whole retained and live payloads, and never as a page', async () => {
    const device = await connect(broker, { version: 5 });
    const [topic, large] = ['files/../a b.html', randomBytes(6_000_000)];
    await device.publish(topic, large, { qos: 1, retain: true });
    const expected = { name: 'files-a-b-html.bin', hex: large.toString('hex') };
    await visit('retained?filter=files/%23');
    expect(await downloadOf(button('Download'))).toEqual(expected);
    await expectToFit('download');
    await follow(`topic=${encodeURIComponent(topic)}`);
    expect(await downloadOf(button('Download'))).toEqual(expected);
    await follow('topic=files/live');
    const markup = Buffer.from('<script>alert(1)</script>');
    await device.publish('files/live', markup, { qos: 1 });
    expect((await downloadOf(button('Download'))).hex).toBe(markup.toString('hex'));
  });

  it('marks a live will, leaves it out of the chart, and explains ON only if it has seen one', async () => {
    await follow('topic=tank');
    const will = { topic: 'tank', payload: '-99', qos: 1 } as const;
    const device = await connect(broker, { version: 5, will });
    for (const payload of ['0', '1']) await device.publish('tank', payload, { qos: 1 });
    device.drop();
    await sees('Last values (3)');
    await sees('from 0 to 1, leaving out 1 last will');
    expect(await page.locator('.values li').allTextContents()).toMatchObject([
      expect.stringContaining('last will'),
      expect.not.stringContaining('will'),
      expect.not.stringContaining('will'),
    ]);
    await page.locator('.level', { hasText: 'tank' }).getByText('last will').waitFor();
    expect(await page.getByText('ON and true').count()).toBe(0);
    await expectToFit('will');
    await api.send('POST /api/v1/publish', { topic: 'tank', payload: 'ON' });
    await sees('ON and true are drawn as 1');
  });

  it.each([
    ['a clean', {}],
    ['a persistent', { clean: false, expiry: 60 }],
  ])('marks the retained will of %s session, and no status with the same text', async (_, session) => {
    const options = (name: string) => ({
      version: 5 as const,
      clientId: `mast-${name}`,
      will: { topic: `mast/${name}`, payload: 'off', qos: 1 as const, retain: true },
      ...session,
    });
    const [alive, dead] = [await connect(broker, options('alive')), await connect(broker, options('dead'))];
    await alive.publish('mast/alive', 'off', { qos: 1, retain: true });
    await dead.publish('mast/dead', 'on', { qos: 1, retain: true });
    dead.drop();
    await eventually(async () =>
      expect((await api.run('retained', 'list', 'mast/#')).stdout).toMatch(/^mast\/dead .*last will/m),
    );
    await visit('retained?filter=mast/%23');
    await shows('td:nth-child(2)', [' off', 'last will off']);
    await expectToFit('retained-will');
    await follow('filter=none&topic=mast/dead');
    await page.getByRole('region', { name: 'Retained message' }).getByText('last will').waitFor();
    await shows('.level:has(.badge) > :first-child', ['dead']);
    await expectToFit('retained-will-tree');
    await alive.disconnect();
  });

  it('deletes the retained topic with a final space that was typed', async () => {
    await retain(broker, ['sp/end', 'sp/end ']);
    await visit('retained?filter=sp/%23');
    await shows('td:first-child', ['sp/end', 'sp/end\\u{20}']);
    await page.getByLabel('Topic filter').fill('sp/end ');
    await button('Delete all that match').click();
    await sees('Delete sp/end\\u{20} for good?');
    await expectToFit('space');
    await page.getByRole('dialog').locator(button('Delete all that match')).click();
    await sees('Deleted 1 retained message');
    expect((await api.send('GET /api/v1/retained?filter=sp/%23')).body.items).toMatchObject([
      { topic: 'sp/end' },
    ]);
  });

  it('calls no deleted message retained', async () => {
    await follow('filter=valve&topic=valve');
    await retain(broker, ['valve']);
    await sees('Latest message');
    await button('Delete').click();
    await sees('This deletes 1 retained message');
    await page.getByRole('dialog').locator(button('Delete')).click();
    await page.getByRole('region', { name: 'Retained message' }).waitFor({ state: 'detached' });
    expect(await page.getByText('Latest message').textContent()).not.toContain('retained');
  });

  it('keeps the rows of connected and of slow clients current, with the unread bytes of a viewer', async () => {
    const viewer = await connect(broker, { version: 5, clientId: 'stalled-viewer' });
    const camera = await connect(broker, { version: 5, clientId: 'stalled-camera' });
    await visit('clients?text=stalled&connected=true');
    await shows('td:first-child', ['stalled-camera', 'stalled-viewer']);
    await viewer.subscribe('frames');
    viewer.wire.pause();
    await eventually(async () => {
      await camera.publish('frames', Buffer.alloc(500_000), { qos: 1 });
      const { connection } = (await api.send('GET /api/v1/clients/stalled-viewer')).body;
      expect(Math.min(connection.unsentBytes, connection.delayMs)).toBeGreaterThan(0);
    });
    await camera.disconnect();
    await shows('td:first-child', ['stalled-viewer']);
    await visit('client?id=stalled-viewer');
    await page.locator('.facts div', { hasText: /^Delay\d+ s$/ }).waitFor();
    await visit('clients?view=slow');
    await page.locator('td[data-title="Unread"]', { hasText: /\d [kM]B/ }).waitFor();
    await expectToFit('slowest');
    viewer.wire.resume();
    await sees('No connected client is behind');
  });

  it("has the page of a list and a key's tenant in the address", async () => {
    const messages = Array.from({ length: 110 }, (_, at) => ({
      topic: `shelf/${at + 100}`,
      payload: '1',
      retain: true,
    }));
    await api.send('POST /api/v1/publish/bulk?tenant=shop', { messages });
    const { secret } = (
      await api.send('POST /api/v1/keys', { name: 'clerk', role: 'viewer', tenant: 'shop' })
    ).body;
    const stranger = await browser.newContext();
    onTestFinished(() => stranger.close());
    const clerk = await openTab(new URL('#/retained', page.url()).href, stranger);
    await clerk.getByLabel('Key', { exact: true }).fill('clerk');
    await clerk.getByLabel('Secret').fill(secret);
    await clerk.getByRole('button', { name: 'Log in', exact: true }).click();
    for (const shown of ['51 to 100', '101 to 110']) {
      await clerk.getByRole('button', { name: 'Next' }).click();
      await clerk.getByText(shown).waitFor();
    }
    await page.goto(clerk.url());
    await sees('101 to 110 of 110');
    await sees('shelf/200');
    await button('Previous').click();
    await sees('shelf/150');
    // Other conditions begin with the first page, and Back returns to the later one.
    await page.getByLabel('Topic filter').fill('shelf/+');
    await button('Search').click();
    await sees('shelf/100');
    await page.waitForURL(url => !url.hash.includes('page'));
    await page.goBack();
    await sees('51 to 100');
    await clerk.goto(new URL('#/retained?tenant=default', page.url()).href);
    await clerk.getByText('This address is about the tenant default').waitFor();
  });
});
