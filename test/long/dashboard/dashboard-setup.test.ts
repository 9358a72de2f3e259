/**
 * A new user sets a broker up in Chromium. The broker has no file, and only its ports and its directory are given. With
 * `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there as pictures.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { makeCertificates, removeCertificates } from '../../support/e2e/certificates.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { ANN, loginCode } from '../../support/e2e/definitions.js';
import { Mosquitto } from '../../support/long/bridge-rig.js';
import { QUIET } from '../../support/long/browser.js';
import { lacksPostgres, Postgres } from '../../support/long/sinks/postgres.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { $ } from '../../support/unit/broker/auth/chain/rig.js';

/** This text must stay text as a user name, a client id, a topic and the name of a table. */
const ODD = `'"); drop table t; --<img src=x onerror=alert(1)>`;
const DATABASE_LOGIN = { 'User name': 'writer', Password: 'sesame' };

describe.skipIf(lacksProgram('chromium') || lacksProgram('mosquitto') || lacksPostgres())(
  'a new user',
  () => {
    const broker = new Broker({ set: { 'admin.port': 0 } });
    const api = new ApiClient(broker);
    const certificates = makeCertificates();
    const postgres = new Postgres(certificates);
    const mosquitto = new Mosquitto();
    const faults: string[] = [];
    let browser: Browser;
    let page: Page;

    const open = (title: string) =>
      page.getByRole('navigation', { name: 'Pages' }).getByText(title, { exact: true }).click();
    const dialog = () => page.getByRole('dialog');
    const card = (name: string) => page.getByRole('region', { name, exact: true });
    const group = (name: string) => page.getByRole('group', { name, exact: true });
    const press = (name: string, within: Page | Locator = dialog()) =>
      within.getByRole('button', { name, exact: true }).click();
    const sees = (text: string | RegExp, within: Page | Locator = page) =>
      within.getByText(text).first().waitFor();
    const choose = (label: string, option: string) =>
      dialog().getByLabel(label, { exact: true }).selectOption(option);

    async function fill(fields: Record<string, string>, within = dialog()): Promise<void> {
      for (const [label, text] of Object.entries(fields))
        await within.getByLabel(label, { exact: true }).fill(text);
    }

    async function submit(action: string): Promise<void> {
      await press(action);
      await dialog().waitFor({ state: 'detached' });
    }

    async function fillDatabase(within: Locator): Promise<void> {
      const further = within.getByText('TLS and further settings');
      await further.click();
      await fill(
        { URL: `postgres://127.0.0.1:${postgres.port}/iot`, ...DATABASE_LOGIN, caPem: certificates.ca },
        within,
      );
      await picture('further-settings');
      await further.click();
    }

    async function picture(name: string): Promise<void> {
      const folder = process.env.SHOALMQ_SCREENSHOTS;
      if (folder !== undefined) await page.screenshot({ path: join(folder, `setup-${name}.png`) });
    }

    beforeAll(async () => {
      await Promise.all([broker.start(), postgres.start(), mosquitto.start()]);
      await postgres.query(
        "create role writer superuser login password 'sesame'; create table t (name text, pw text)",
      );
      browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
      page = await browser.newPage({ viewport: { width: 1360, height: 900 } });
      page.setDefaultTimeout(DEADLINE_MS);
      page.on('pageerror', error => faults.push(error.message));
      page.on('dialog', alert => faults.push(`a script ran: ${alert.message()}`));
      await page.goto(/http\S+#login=\S+/.exec((await api.run('dashboard')).stdout)![0]);
    });
    afterEach(async ({ task }) => {
      cutAllClients();
      if (task.result?.state === 'fail') await picture(`failed-${task.id}`);
      await page.keyboard.press('Escape');
      expect([faults, await page.locator('main img').count()]).toEqual([[], 0]);
    });
    afterAll(async () => {
      await Promise.all([browser?.close(), broker.kill9(), postgres.remove(), mosquitto.remove()]);
      broker.removeFiles();
      removeCertificates(certificates);
    });

    it('adds a user, and is told how to require authentication', async () => {
      const [stranger] = await Promise.all([connect(broker, { version: 5 }), connect(broker, ANN)]);
      await open('Users');
      await press('Add user', page);
      await fill({ Name: ANN.username, Password: ANN.password });
      await submit('Add user');
      await sees('1 of 2 connected clients would be refused');
      await picture('offer');
      await sees('start each node with auth.requireLogins: true');
      await api.send('PUT /api/v1/definitions/chains/login', { links: [{ kind: 'users' }] });
      await stranger.expect('disconnect', { reasonCode: 0x87 });
      expect([await loginCode(broker, ANN), await loginCode(broker, { ...ANN, password: 'wrong' })]).toEqual([
        0, 0x86,
      ]);
    });

    it("is told the login of a tenant's user", async () => {
      await api.send('PUT /api/v1/tenants/acme', {});
      await press('Add user', page);
      await choose('Tenant', 'acme');
      await fill({ Name: 'bob', Password: 'builder' });
      await submit('Add user');
      await sees('The user logs in as acme/bob.');
      await sees('acme/bob', card('Users'));
      expect(await loginCode(broker, { username: 'acme/bob', password: 'builder' })).toBe(0);
    });

    it('adds a sink to PostgreSQL and a bridge to mosquitto, and sees messages arrive', async () => {
      await open('Bridges');
      await press('Add bridge', page);
      await choose('Target', 'PostgreSQL');
      await fillDatabase(dialog());
      await fill({ Name: 'archive', Table: ODD, 'Topic filter': 'sensors/#', Password: 'wrong' });
      await press('Test');
      await sees('authentication failed for user "writer"');
      await fill(DATABASE_LOGIN);
      await press('Test');
      await sees(/PostgreSQL \d+.* accepted the login/);
      await picture('sink');
      expect(await postgres.query('select from pg_tables where tablename = $1', [ODD])).toEqual([]);
      await submit('Save');

      await press('Add bridge', page);
      await press('Add topic');
      await fill({ Name: 'cloud', URL: `mqtt://127.0.0.1:${mosquitto.ports.tcp}` });
      for (const [at, filter] of ['sensors/#', ODD].entries())
        await dialog().getByLabel('Topic filter').nth(at).fill(filter);
      await press('Test');
      await sees('The broker accepted the connection');
      await picture('bridge');
      await submit('Save');

      const reader = await connect(mosquitto);
      await reader.subscribe('#', { qos: 1 });
      await (await connect(broker, { ...ANN, clientId: ODD })).publish('sensors/1', '21.5', { qos: 1 });
      expect(await reader.receiveTexts(1)).toEqual(['21.5']);
      await eventually(async () =>
        expect(await postgres.read(`"${ODD.replace('"', '""')}"`)).toMatchObject([
          { clientid: ODD, username: 'ann' },
        ]),
      );
      for (const name of ['archive', 'cloud']) await sees(/^1 message$/, card(name));
      await sees(ODD, card('cloud'));
      await picture('bridges');
    });

    it('pauses and changes the sink without its password, and is told what a deletion drops', async () => {
      const device = await connect(broker, ANN);
      for (const name of ['archive', 'cloud']) {
        await press('Pause', card(name));
        await submit('Pause');
      }
      await card('archive').getByRole('button', { name: 'Resume' }).waitFor();
      await device.publish('sensors/1', 'waits', { qos: 1 });
      await press('Change', card('archive'));
      await fill({ Table: 'readings' });
      await submit('Save');
      await press('Resume', card('archive'));
      await submit('Resume');
      await eventually(async () =>
        expect(await postgres.read('readings')).toMatchObject([{ payload: Buffer.from('waits') }]),
      );
      await press('Delete', card('cloud'));
      await sees('Deleting the bridge cloud drops 1 message.');
      await submit('Delete');
      await card('cloud').waitFor({ state: 'detached' });
    });

    it('tries a login against PostgreSQL before that joins the chain', async () => {
      const login = { username: ODD, password: 'odd' };
      await postgres.query('insert into t values ($1, $2)', Object.values(login));
      await open('Authentication and permissions');
      await press('Change', card('Authentication'));
      await press('PostgreSQL');
      await fillDatabase(group('PostgreSQL'));
      await fill({ Query: `SELECT pw AS password_hash FROM t WHERE name = ${$('username')}` });
      await choose('Hash', 'plain');
      await fill({ 'User name': ODD, Password: 'wrong' }, group('Client to test'));
      await press('Test');
      await sees('Connecting is refused');
      await fill({ Password: 'odd' }, group('Client to test'));
      await page.keyboard.press('Enter');
      await sees('Connecting is allowed');
      await picture('chain');
      expect(await loginCode(broker, login)).toBe(0x86);
      await submit('Save');
      await sees('PostgreSQL', card('Authentication'));
      await picture('chains');
      await press('Change', card('Authentication'));
      await press('Move up');
      await submit('Save');
      expect([await loginCode(broker, login), await loginCode(broker, ANN)]).toEqual([0, 0]);
      expect(broker.log()).not.toContain('sesame');
    });

    it('enforces the first rule, on the screen of a phone', async () => {
      const other = await connect(broker, ANN);
      await other.subscribe('other', { qos: 1 });
      await open('Users');
      await page.setViewportSize({ width: 390, height: 800 });
      await press('Add rules', page);
      await fill({ Name: ANN.username });
      await dialog().getByLabel('Rules, one').fill('allow all sensors/#');
      await press('Add rules');
      await sees('That would lock out', dialog());
      await submit('Save anyway');
      expect(await (await connect(broker, ANN)).subscribe(['sensors/1', 'other'], { qos: 1 })).toEqual([
        1, 0x87,
      ]);
      await press('Menu', page);
      await open('Authentication and permissions');
      await press('Change', card('Authentication'));
      await sees('Add a source');
      await picture('phone');
      expect(await dialog().evaluate(element => element.scrollWidth - element.clientWidth)).toBe(0);
      await page.setViewportSize({ width: 1360, height: 900 });
    });

    it('finds a refused device without its id', async () => {
      expect(await loginCode(broker, { ...ANN, clientId: `lost ${ODD}`, password: 'forgotten' })).toBe(0x86);
      await open('Refusals');
      await sees(`lost ${ODD}`, page.getByRole('region', { name: /bad user name or password/i }));
    });
  },
);
