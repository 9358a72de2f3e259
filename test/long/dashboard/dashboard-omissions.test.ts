/**
 * Checks in Chromium that pages say what they leave out, and offer only what can be done.
 * With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there.
 */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { downloadOf, QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const LARGE = { 'limits.packetBytesMax': 8_000_000 };

/** Starts a server that rejects every record of a sink. */
async function rejectingPort(): Promise<number> {
  const server = createServer((_, response) => response.writeHead(400).end()).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  return (server.address() as AddressInfo).port;
}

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
      brokers.push(new Broker({ set: { 'admin.port': 0, 'threads.mqtt': 1, ...LARGE } }));
      await brokers[0].start();
    } else {
      const hosts: ClusterHost[] = [];
      for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], LARGE));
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

  it('downloads a live payload of any size from the node of its publisher', async () => {
    const device = await connect(brokers.at(-1), { version: 5 });
    await visit('topics?filter=scan&topic=scan');
    await page.reload();
    await page.getByText('live', { exact: true }).waitFor();
    const payloads = [randomBytes(2_000), randomBytes(6_000_000)];
    for (const payload of payloads) await device.publish('scan', payload, { qos: 1 });
    await sees('Last values (2)');
    await button('Pause').click();
    await picture('live-download');
    expect((await downloadOf(button('Download'))).hex).toBe(payloads[1].toString('hex'));
    await page.locator('.values button').last().click();
    expect((await downloadOf(button('Download'))).hex).toBe(payloads[0].toString('hex'));
  });

  it('says that a live chart lacks the ends of long messages, and those of a pause', async () => {
    const device = await connect(brokers.at(-1), { version: 5 });
    await visit('topics?filter=press&topic=press');
    await page.reload();
    await page.getByText('live', { exact: true }).waitFor();
    for (const payload of ['{"bar":2}', JSON.stringify({ log: 'x'.repeat(9000), bar: 99 })])
      await device.publish('press', payload, { qos: 1 });
    await sees('Of 1 message, this page gets only the first 1.0 kB');
    await sees('2 messages on 1 topic since this page opened');
    expect(await page.getByText('without this number').count()).toBe(0);
    await button('Pause').click();
    await button('Resume').click();
    await page.getByText('live', { exact: true }).waitFor();
    await sees('It has missed those in between');
    await picture('cut');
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

  it('preselects no deleted receiver for dead letters', async () => {
    await api.send('PUT /api/v1/definitions/bridges/hook', {
      settings: {
        url: `http://127.0.0.1:${await rejectingPort()}/`,
        attemptsMax: 1,
        topics: [{ filter: 'hook' }],
      },
    });
    await eventually(async () => {
      await api.send('POST /api/v1/publish', { topic: 'hook', payload: 'x', qos: 1 });
      expect((await api.send('GET /api/v1/dead-letters')).body.items).toContainEqual(
        expect.objectContaining({ source: 'hook' }),
      );
    });
    await api.send('DELETE /api/v1/definitions/bridges/hook');
    await visit('dead-letters?source=hook');
    await page.getByRole('button', { name: /^Send all/ }).click();
    await sees('hook no longer exists');
    await page.getByRole('dialog').locator('button[type=submit]').click();
    await sees('Choose one, or first add it');
    await picture('letters-gone');
    await button('Cancel').click();
  });

  it('shows the backlog of a shared group, and offers to end it only when no member is connected', async () => {
    const member = await connect(brokers.at(-1)!, { version: 5, clientId: 'backend', expiry: 600 });
    await member.subscribe('$share/ingest/<b>/#', { qos: 1 });
    await (await connect(brokers[0])).publish('<b>/1', 'waits', { qos: 1 });
    await visit('lag');
    await page.getByRole('link', { name: '$share/ingest/<b>/#' }).click();
    await page.getByRole('row', { name: /backend connected 1 / }).waitFor();
    expect(await button('End the group').count()).toBe(0);
    await member.disconnect();
    await button('End the group').click();
    await sees('Deletes 1 message of the group');
    await picture('lag');
    await page.getByRole('dialog').getByRole('button', { name: 'End the group' }).click();
    await sees('The group has ended.');
    expect(await api.status('GET /api/v1/clients/backend')).toBe(404);
  });

  it.runIf(nodeCount > 1)('lists a killed node as lost, also on a node that has started since', async () => {
    const lost = page.getByRole('region', { name: 'c', exact: true }).getByText('lost', { exact: true });
    await visit('cluster');
    await page.getByRole('region', { name: "The doctor's findings" }).locator('.notice').first().waitFor();
    await brokers[2].kill9();
    await lost.waitFor();
    expect(await page.getByText('Nothing looks wrong').count()).toBe(0);
    await sees(/^c .*is lost/);
    await brokers[0].restart();
    await page.goto('about:blank');
    await page.goto(/http\S+/.exec((await api.run('dashboard')).stdout)![0]);
    await page.getByRole('row', { name: 'c no answer' }).waitFor();
    await visit('cluster');
    await lost.waitFor();
    await picture('lost');
  });
});
