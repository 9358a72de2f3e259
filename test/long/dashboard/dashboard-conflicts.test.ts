/**
 * Two operators edit the same settings in Chromium, on different nodes if there are several. With
 * `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there as pictures.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { runInProcess } from '../../support/unit/program/cli/in-process.js';

const SETUP = `
tenants: { acme: {}, other: {} }
accessRules: [{ tenant: acme, user: dev, rules: [deny all secret] }]
users: [{ tenant: acme, name: dev, password: sesame }]
auth: { login: [{ kind: jwt, secret: ${'s'.repeat(32)} }] }
bridges:
  far: { tenant: acme, url: 'mqtt://127.0.0.1:1', username: u, password: sesame, topics: [{ filter: a, remotePrefix: site/ }] }
  hook: { tenant: other, url: 'http://127.0.0.1:1', topics: [{ filter: a }] }
queues: { crew: { tenant: acme, filter: jobs } }
devices: { rules: [{ tenant: acme, prefix: meter-, periodSeconds: 1h }] }
archive: { tenants: [{ tenant: acme, filters: [a] }] }
`;

/** A kind of settings, its page, the button that opens its form, a field, two entries for it, and their forms in an export. */
const KINDS = [
  ['tenant', 'tenant?name=acme', '', 'quotas.connectionsMax', ['71', '72'], ['Max: 71', 'Max: 72']],
  [
    'rules',
    'users?tenant=acme',
    'Change',
    'rules',
    ['deny all secret\ndeny all one', 'deny all secret\ndeny all one\ndeny all two'],
    ['all one', 'all two'],
  ],
  ['user', 'users?tenant=acme', 'Set password', 'password', ['one', 'two'], []],
  ['chain', 'logins', 'Change', '0.issuer', ['one', 'two'], ['issuer: one', 'issuer: two']],
  [
    'bridge',
    'bridges?tenant=acme',
    'Change',
    '0.localPrefix',
    ['one/', 'two/'],
    ['Prefix: one/', 'Prefix: two/'],
  ],
  ['sink', 'bridges?tenant=other', 'Change', '0.filter', ['one', 'two'], ['filter: one', 'filter: two']],
  ['queue', 'queues', 'Change', 'attemptsMax', ['81', '82'], ['Max: 81', 'Max: 82']],
  [
    'overdue',
    'clients?view=overdue',
    'Change',
    'periodSeconds',
    ['91 s', '92 s'],
    ['Seconds: 91', 'Seconds: 92'],
  ],
  ['archive', 'archive?tenant=acme', 'Settings', 'keepDays', ['61', '62'], ['Days: 61', 'Days: 62']],
] as const;

async function run(broker: Broker, args: string[], input = ''): Promise<string> {
  const node = ['--set', `node.dataDir=${broker.settings()['node.dataDir']}`];
  const { code, stdout, stderr } = await runInProcess([...args, ...node], broker.dataDir, input);
  expect(code, stderr).toBe(0);
  return stdout;
}

describe.skipIf(lacksProgram('chromium')).each([1, 3])('two operators on %i nodes', nodeCount => {
  const brokers: Broker[] = [];
  const faults: string[] = [];
  let browser: Browser;
  let api: ApiClient;
  let ann: Page;
  let bob: Page;

  const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
  const field = (page: Page, name: string) => page.locator(`form [name="${name}"]`).last();
  const dialog = () => bob.getByRole('dialog');
  const sees = (text: string | RegExp) => bob.getByText(text).first().waitFor();
  const exported = async () => run(brokers[0], ['export', '--users']);
  const linkOf = async (broker: Broker) => (await run(broker, ['dashboard'])).trim();

  async function visit(page: Page, address: string, opener = ''): Promise<void> {
    // An empty page in between discards the forms and the data of the previous one.
    await page.goto(new URL('#/nothing', page.url()).href);
    await page.getByText('There is no such page').waitFor();
    await page.goto(new URL(`#/${address}`, page.url()).href);
    if (opener !== '') await button(page, opener).first().click();
  }

  async function submit(page: Page): Promise<void> {
    await page
      .locator('dialog, .long-form')
      .first()
      .locator('button[type=submit]:not([data-test])')
      .last()
      .click();
    await page.locator('form[aria-busy="true"]').waitFor({ state: 'detached' });
  }

  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    if (folder !== undefined)
      await bob.screenshot({ path: join(folder, `conflicts-${nodeCount}-${name}.png`) });
  }

  async function logIn(broker: Broker): Promise<Page> {
    const page = await (await browser.newContext({ viewport: { width: 1200, height: 800 } })).newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    await page.goto(await linkOf(broker));
    await button(page, 'Log out').waitFor();
    return page;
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
    await run(brokers[0], ['apply', '-'], SETUP);
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    // Commands in this process share its output, so only one may run at a time.
    ann = await logIn(brokers[0]);
    bob = await logIn(brokers.at(-1));
  });
  afterEach(async ({ task }) => {
    if (task.result?.state === 'fail') await picture(`failed-${task.id}`);
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), ...brokers.map(broker => broker.kill9())]);
    for (const broker of brokers) broker.removeFiles();
  });

  it.each(KINDS)(
    'lose no change of the %s without a notice',
    async (kind, address, opener, name, texts, shown) => {
      await Promise.all([ann, bob].map(page => visit(page, address, opener)));
      await field(ann, name).fill(texts[0]);
      await field(bob, name).fill(texts[1]);
      await submit(ann);
      const first = await exported();
      await submit(bob);
      await sees('Somebody else has changed these settings');
      await picture(kind);
      expect([await field(bob, name).inputValue(), await exported()]).toEqual([texts[1], first]);
      await submit(bob);
      await eventually(async () =>
        expect([first.includes(shown[0] ?? ''), await exported()]).toEqual([
          true,
          expect.stringContaining(shown[1] ?? ''),
        ]),
      );
      expect(await dialog().count()).toBe(0);
    },
  );

  it('keep a form whose subject is deleted meanwhile', async () => {
    await visit(bob, 'clients?view=overdue', 'Change');
    await field(bob, 'periodSeconds').fill('5 min');
    const refreshed = bob.waitForResponse(
      async one => one.url().includes('overdue-rules') && (await one.json()).items?.length === 0,
    );
    await api.send('DELETE /api/v1/overdue-rules?tenant=acme&prefix=meter-');
    await refreshed;
    await submit(bob);
    await sees('Somebody else has deleted this');
    await button(bob, 'Cancel').click();
    await sees('There are no rules');
  });

  it('are warned of a user and of rules that exist under the displayed name', async () => {
    await visit(bob, 'users?tenant=acme', 'Add user');
    await field(bob, 'name').fill('acme/dev');
    await field(bob, 'password').fill('x');
    await submit(bob);
    await sees('This user exists');
    await visit(bob, 'users?tenant=acme', 'Add rules');
    for (const [name, rules, text] of [
      ['acme/dev', ' \n', 'Write at least one rule'],
      ['acme/dev', 'deny all x', 'The new rules replace these'],
      ['deb', 'deny all x', 'No stored user is named deb'],
    ]) {
      await field(bob, 'name').fill(name);
      await field(bob, 'rules').fill(rules);
      await submit(bob);
      await sees(text);
    }
    await visit(bob, 'users?tenant=acme', 'Delete');
    await sees('will apply to a new user of that name');
    await picture('user-deletion');
  });

  it("choose a sink's tenant from a list, and cannot edit a part of a hidden password", async () => {
    await visit(bob, 'bridges', 'Add bridge');
    await dialog().getByLabel('Tenant', { exact: true }).selectOption('other');
    await picture('new-bridge');
    await visit(bob, 'bridges?tenant=acme');
    await sees('prefix there');
    await picture('bridges');
    await button(bob, 'Change').click();
    await field(bob, 'password').press('End');
    await field(bob, 'password').press('Backspace');
    expect(await field(bob, 'password').inputValue()).toBe('');
  });

  it('are asked before unsaved quotas vanish', async () => {
    await visit(bob, 'tenant?name=acme');
    await field(bob, 'quotas.connectionsMax').fill('9');
    const asked = bob.waitForEvent('dialog').then(question => question.dismiss());
    await bob.getByRole('link', { name: 'All tenants' }).click();
    await asked;
    await bob.waitForURL(/name=acme/);
    await button(bob, 'Discard 1 edit').click();
  });

  it('return to the first page after deleting the only user of the second', async () => {
    const hash = /hash: (\S+)/.exec(await exported())![1];
    const users = Array.from({ length: 21 }, (_, at) => ({ tenant: 'other', name: `u${10 + at}`, hash }));
    await api.send('POST /api/v1/users/import', { users });
    await visit(bob, 'users?tenant=other', 'Next');
    await sees('u30');
    await button(bob, 'Delete').first().click();
    await submit(bob);
    await sees('u10');
  });

  it('see every kind that a tenant loses, and the end of its deletion', async () => {
    for (const topic of ['jobs', 'a', 'two/a', '$delayed/3600/later'])
      await api.send('POST /api/v1/publish?tenant=acme', { topic, payload: 'x', qos: 1 });
    await eventually(async () => {
      await visit(bob, 'tenant?name=acme', 'Delete');
      expect(await dialog().getByRole('list').textContent()).toMatch(
        /1 retained message.*1 delayed message.*1 archived message.*1 bridge or sink.*1 message that waits.*1 job queue.*1 job .*1 user.*\d access rule/,
      );
    });
    await picture('tenant-deletion');
    await submit(bob);
    await eventually(async () =>
      expect(await bob.locator('body').innerText()).toContain('The tenant acme was deleted'),
    );
  });

  it('see the identity with which another tab logs in', async () => {
    const { secret } = (await api.send('POST /api/v1/keys', { name: 'second', role: 'viewer' })).body;
    const tab = await ann.context().newPage();
    await tab.goto(ann.url());
    await button(tab, 'Log out').click();
    await field(tab, 'key').fill('second');
    await field(tab, 'secret').fill(secret);
    await button(tab, 'Log in').click();
    await ann.bringToFront();
    await ann.getByText('second, viewer').waitFor();
  });
});
