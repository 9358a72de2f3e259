/**
 * An operator looks in Chromium for the broken devices of a mixed fleet of 300, first by estimates and then by rules. With
 * `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { type Habit, PeriodicDevice } from '../../support/long/periodic-device.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const names = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, at) => `${prefix}${at + 100}`);

const KINDS: readonly (Habit & { readonly ids: readonly string[] })[] = [
  { ids: names('sensor-', 190), periodMs: 1_000 },
  // These are too slow to get an estimate before some of them fail.
  { ids: names('meter-', 50), periodMs: 20_000 },
  { ids: names('sleeper-', 40), periodMs: 3_000, leaves: 'disconnect' },
  { ids: names('tracker-', 18), periodMs: 3_000, leaves: 'reset' },
  { ids: ['lamp-', 'plug-'], periodMs: 1_500, leaves: 'reset', drawsIds: true },
];
/** These stay connected, but stop publishing. */
const HUNG = ['sensor-120', 'sensor-121', 'sensor-122', 'meter-110', 'meter-111'];
const DEAD = [...names('sensor-', 5), ...names('sleeper-', 3), ...names('tracker-', 2)];
const BROKEN = [...HUNG, ...DEAD].sort();
const ESTIMATED = BROKEN.filter(id => !id.startsWith('meter-'));
const FILE_RULES = [{ prefix: 'laptop-', exempt: true }];

describe.skipIf(lacksProgram('chromium')).each([1, 3])('a mixed fleet on %i nodes', nodeCount => {
  const brokers: Broker[] = [];
  const fleet = new Map<string, PeriodicDevice>();
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;

  const api = () => new ApiClient(brokers[0]);
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const click = (name: string | RegExp) => page.getByRole('link', { name }).first().click();
  const press = (name: string, within: Page | Locator = page) =>
    within.getByRole('button', { name, exact: true }).click();
  const dialog = () => page.getByRole('dialog');
  const row = (text: string) => page.getByRole('row').filter({ hasText: text });
  const ruleRow = (prefix: string) => page.getByRole('region', { name: 'Rules' }).locator(row(prefix));
  const counts = () => page.getByRole('navigation', { name: 'Devices' });
  const ids = () => page.locator('td[data-title="Client id"] a').allTextContents();
  const rules = async () => (await api().send('GET /api/v1/overdue-rules')).body.items;

  /** Checks that the page and its tables fit a phone and a laptop. */
  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    const tooWide = `[...document.querySelectorAll('html, .table')].filter(one => one.scrollWidth > one.clientWidth).length`;
    for (const width of [390, 1360]) {
      await page.setViewportSize({ width, height: 900 });
      if (folder !== undefined)
        await page.screenshot({ path: join(folder, `mixed-${nodeCount}-${name}-${width}.png`) });
      await eventually(async () => expect(await page.evaluate(tooWide), name).toBe(0));
    }
  }

  async function visit(address: string): Promise<void> {
    await page.goto('about:blank');
    await page.goto(`${api().url}/#/${address}`);
  }

  async function submit(action: string): Promise<void> {
    await press(action, dialog());
    await dialog().waitFor({ state: 'detached' });
  }

  /** Waits until the broker reports exactly these devices, and follows the Overview's count to their list. */
  async function expectOverdue(expected: readonly string[], name?: string): Promise<void> {
    await eventually(async () => {
      const { items } = (await api().send('GET /api/v1/devices?view=overdue&fold=true')).body;
      expect(items.map(({ clientId }) => clientId).sort()).toEqual(expected);
    });
    await visit('');
    const lead = counts().getByRole('link').first();
    expect(await lead.textContent()).toBe(`${expected.length} devices overdue`);
    expect((await counts().getAttribute('class')).includes('bad')).toBe(expected.length > 0);
    if (expected.length > 0) await sees(`and ${expected.length - 5} more`);
    if (name !== undefined) await picture(`overview-${name}`);
    await lead.click();
    await sees('The records began');
    expect((await ids()).sort()).toEqual(expected);
    if (name !== undefined) await picture(`overdue-${name}`);
  }

  beforeAll(async () => {
    const set = { 'devices.rules': JSON.stringify(FILE_RULES) };
    if (nodeCount === 1) {
      brokers.push(new Broker({ set: { 'threads.mqtt': 2, ...set } }));
      await brokers[0].start();
    } else {
      const hosts: ClusterHost[] = [];
      for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], set));
      brokers.push(...hosts.map(({ broker }) => broker));
      await startAll(hosts);
      await expectReplicated(hosts);
    }
    for (const { ids, ...habit } of KINDS)
      for (const id of ids) fleet.set(id, new PeriodicDevice(id, habit, brokers, fleet.size));
    browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    page = await browser.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto((await api().run('dashboard')).stdout.trim());
    await sees('Healthy');
  });
  afterEach(() => expect(faults.splice(0)).toEqual([]));
  afterAll(async () => {
    await browser?.close();
    for (const device of fleet.values()) device.die();
    await Promise.all(brokers.map(broker => broker.kill9()));
    for (const broker of brokers) broker.removeFiles();
  });

  it('has no overdue device while all are healthy', async () => {
    for (const id of BROKEN)
      await eventually(async () => {
        const { body } = await api().send(`GET /api/v1/devices/${id}`);
        expect(ESTIMATED.includes(id) ? body.expected : body.lastPublishAtMs, id).toBeDefined();
      });
    await expectOverdue([], 'healthy');
  });

  it('reports the broken devices by estimate, and shows that a sleeper is on time', async () => {
    for (const id of HUNG) fleet.get(id).hang();
    for (const id of DEAD) fleet.get(id).die();
    await expectOverdue(ESTIMATED, 'estimates');
    expect(await row('estimate').count()).toBe(ESTIMATED.length);
    await click('sleeper-100');
    await sees(/This device became overdue .* ago\. By an estimate/);
    await picture('device-overdue');
    await visit('client?id=tracker-110');
    await sees('This device is on time.');
    await picture('device-on-time');
    await visit('clients?view=gone');
    await row('tracker-100').getByText('overdue').waitFor();
    await picture('gone');
  });

  it('turns an estimate into a rule, and lists the most overdue devices first', async () => {
    await visit('clients?view=overdue');
    await press('Make a rule', row('tracker-101'));
    await picture('make-rule');
    await submit('Save');
    await ruleRow('tracker-101').waitFor();
    await row('tracker-101').getByText('estimate').waitFor({ state: 'detached' });
    const { periodSeconds } = (await api().send('GET /api/v1/devices/tracker-100')).body.expected;
    expect(await rules()).toContainEqual(expect.objectContaining({ prefix: 'tracker-101', periodSeconds }));
    await press('Make a rule', row('sensor-120'));
    await dialog().getByLabel('Client id begins with').fill('sensor-');
    await dialog().getByLabel('Overdue after').fill('20 s');
    await submit('Save');
    await row('sensor-100').getByText('20 s', { exact: true }).waitFor();
    await expectOverdue(ESTIMATED);
    expect((await ids()).slice(0, 8).sort()).toEqual(BROKEN.filter(id => id.startsWith('sensor-')));
  });

  it('reports exactly the broken devices once the slow meters have a rule', async () => {
    await press('Add rule');
    await dialog().getByLabel('Client id begins with').fill('meter-*');
    await dialog().getByLabel('Overdue after').fill('1 min');
    await press('Save', dialog());
    await sees('has no wildcards');
    await dialog().getByLabel('Client id begins with').fill('meter-');
    await dialog().getByLabel('Overdue after').fill('1 s');
    await press('Save', dialog());
    await dialog().locator('[aria-invalid="true"][name="periodSeconds"]').waitFor();
    await dialog().getByLabel('Overdue after').fill('1 min');
    await submit('Save');
    await expectOverdue(BROKEN, 'rules');
    await page.getByRole('region', { name: 'Rules' }).scrollIntoViewIfNeeded();
    await picture('rules');
    await click('meter-110');
    await sees('By the rule for meter-, it should publish at least every 1 min.');
  });

  it('changes and deletes a rule, warns before it replaces one, and leaves those of the file alone', async () => {
    await visit('clients?view=overdue');
    await ruleRow('laptop-').getByText('in the configuration file').waitFor();
    expect(await ruleRow('laptop-').getByRole('button').count()).toBe(0);
    await press('Add rule');
    await dialog().getByLabel('Client id begins with').fill('meter-');
    await dialog().getByLabel('Overdue after').fill('1 h');
    await press('Save', dialog());
    await sees('There is already a rule');
    await submit('Cancel');
    await press('Change', ruleRow('sensor-'));
    await dialog().getByLabel('These devices').selectOption('are never overdue');
    await submit('Save');
    await expectOverdue(BROKEN.filter(id => !id.startsWith('sensor-')));
    await press('Delete', ruleRow('sensor-'));
    await submit('Delete');
    await expectOverdue(BROKEN);
    expect((await rules()).map(({ prefix }) => prefix)).toEqual(['laptop-', 'meter-', 'tracker-101']);
  });

  it('folds changing ids into a row, and forgets them after a preview', async () => {
    const recorded = async (prefix: string) =>
      (await api().send(`GET /api/v1/devices?prefix=${prefix}`)).body.counts.recorded;
    await eventually(async () => expect(fleet.get('lamp-').connections).toBeGreaterThan(20));
    fleet.get('lamp-').die();
    await eventually(async () => expect(await recorded('lamp-')).toBe(fleet.get('lamp-').connections));
    const lamps = fleet.get('lamp-').connections;
    await visit('clients?view=reconnecting');
    await row('plug-')
      .getByText(/latest of \d+ changing ids/)
      .waitFor();
    await picture('reconnecting');
    await visit('clients?view=gone&prefix=lamp');
    await sees(`latest of ${lamps} changing ids`);
    expect(await ids()).toHaveLength(1);
    await picture('folded');
    await click(`${lamps} client ids are taken for changing ids`);
    await sees('a rule for the whole id keeps it apart');
    await eventually(async () => expect(await ids()).toHaveLength(Math.min(lamps, 50)));
    await picture('changing-ids');
    await visit('clients?view=gone&prefix=lamp');
    await press('Forget', row('lamp-'));
    await sees(`the past connections of ${lamps} client ids`);
    await picture('forget');
    expect(await recorded('lamp-')).toBe(lamps);
    await submit('Forget');
    await sees('No device is known to be gone');
    expect(await recorded('lamp-')).toBe(0);
    await visit('clients?view=gone&prefix=sensor-10');
    await press('Forget all that match');
    await sees('5 devices with this prefix are overdue');
    await dialog().locator('.notice').getByText('sensor-104').waitFor();
    await picture('forget-overdue');
    await submit('Cancel');
    await visit(`client?id=${(await api().send('GET /api/v1/devices?prefix=plug-')).body.items[0].clientId}`);
    await sees(/This is one of \d+ changing ids/);
    await picture('changing-id');
    const [plug] = (await api().send('GET /api/v1/devices?prefix=plug-&view=reconnecting&fold=true')).body
      .items;
    expect(plug.expected.status).toBe('folded');
    await sees('If the ids belong to several devices, another may be overdue.');
    await expectOverdue(BROKEN);
  });

  if (nodeCount === 1)
    it('says that an overdue gateway may have a new id', async () => {
      expect(await api().status('PUT /api/v1/overdue-rules', { prefix: 'gw-', periodSeconds: 10 })).toBe(200);
      const first = await connect(brokers[0], { version: 5, clientId: 'gw-8f3a91' });
      await first.publish('gw', 'up', { qos: 1 });
      await first.disconnect();
      await connect(brokers[0], { version: 5, clientId: 'gw-07c2d4' });
      await eventually(async () =>
        expect((await api().send('GET /api/v1/devices/gw-8f3a91')).body.expected.status).toBe('overdue'),
      );
      await visit('clients?view=overdue&prefix=gw-');
      await sees('may be gw-07c2d4 now');
      await picture('gateway');
      await click('gw-8f3a91');
      await sees('unless it has the id gw-07c2d4 now');
      await picture('gateway-page');
    });

  it('shows a viewer the devices and the rules without buttons', async () => {
    const { secret } = (await api().send('POST /api/v1/keys', { name: 'support', role: 'viewer' })).body;
    const viewer = await browser.newPage();
    await viewer.goto(`${api().url}/#/clients?view=overdue`);
    await viewer.getByLabel('Key', { exact: true }).fill('support');
    await viewer.getByLabel('Secret').fill(secret);
    await press('Log in', viewer);
    for (const text of ['sleeper-100', 'meter-']) await viewer.getByText(text, { exact: true }).waitFor();
    expect(await viewer.getByRole('main').getByRole('button').allTextContents()).toEqual([
      'Search',
      'Refresh',
    ]);
    await viewer.close();
  });

  if (nodeCount > 1)
    it('says that devices are only possibly overdue while a node does not answer', async () => {
      await brokers[1].kill9();
      await visit('');
      await counts().getByText('possibly overdue').waitFor();
      await picture('overview-killed');
      await click(/possibly overdue/);
      await page.getByRole('row').getByText('possibly overdue').first().waitFor();
      await picture('overdue-killed');
    });
});
