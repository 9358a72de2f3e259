/**
 * An operator asks in Chromium what a mixed fleet has sent last night. The clocks of the nodes run through that night in steps.
 * With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there, of which `1-chart-1280.png` is docs/pictures/archive.png.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { gunzipSync } from 'node:zlib';
import { parquetReadObjects } from 'hyparquet';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { csvRecords, payloadOfRecord } from '../../support/unit/program/cli/exported.js';

const STEP_MS = 1_800_000;
const STEPS = 24;
const HOSTILE = '<img src=x onerror=alert(1)>\u202e';
const HOSTILE_AS_SHOWN = '<img src=x onerror=alert(1)>\\u{202e}';
const HOSTILE_PAYLOADS = [
  '<script>alert(1)</script>',
  '=HYPERLINK("x")',
  '{"<b>bold</b>":1,"plain":2}',
  '',
  Buffer.from([0xff, 0, 1]),
  Buffer.alloc(1_000_000, 'ab\xfe', 'latin1'),
].map(payload => Buffer.from(payload));
const SENSORS = Array.from({ length: 60 }, (_, at) => `sensor-${at + 10}`);
const BOILER_TOPIC = 'plant/boiler-7/state';
const boilerReport = (step: number) =>
  JSON.stringify({ ts: step, celsius: step === 15 ? 97.5 : 60 + (step % 5), bar: 1.5 });

/** Returns a time zone in which it is between 09:00 and 10:00, so that the steps begin after 21:00 yesterday. */
function morningZone(): string {
  const behindHours = ((new Date().getUTCHours() - 9 + 36) % 24) - 12;
  return `Etc/GMT${behindHours < 0 ? '' : '+'}${behindHours}`;
}

describe.skipIf(lacksProgram('chromium')).each([1, 3])('the archive of a fleet on %i nodes', nodeCount => {
  const hosts: ClusterHost[] = [];
  const brokers: Broker[] = [];
  const faults: string[] = [];
  let clocks: MachineClocks;
  let browser: Browser;
  let page: Page;

  const api = () => new ApiClient(brokers[0]);
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const link = (name: string | RegExp) => page.getByRole('link', { name }).first();
  const button = (name: string) => page.getByRole('button', { name, exact: true }).last();
  const card = (name: string) => page.getByRole('region', { name, exact: true });
  const visit = (address: string) => page.goto(new URL(`#/${address}`, page.url()).href);
  const shows = (selector: string, texts: readonly string[]) =>
    eventually(async () => expect(await page.locator(selector).allTextContents()).toEqual(texts));
  const reportsOf = (from: number, to: number) =>
    Array.from({ length: to - from }, (_, at) => boilerReport(to - 1 - at));

  /** Checks that the page fits a phone. */
  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 900 });
      await eventually(async () =>
        expect(await page.evaluate('document.documentElement.scrollWidth'), name).toBe(width),
      );
      if (folder === undefined) continue;
      await sleep(200);
      await page.screenshot({
        path: join(folder, `${nodeCount}-${name}-${width}.png`),
        fullPage: name !== 'chart',
      });
    }
  }

  async function logIn(): Promise<void> {
    await page.goto('about:blank');
    await page.goto(/http\S+/.exec((await api().run('dashboard')).stdout)![0]);
    await link('Archive').waitFor();
  }

  async function download(label: string): Promise<string> {
    const [file] = await Promise.all([page.waitForEvent('download'), button(label).click()]);
    return readFileSync(await file.path(), 'utf8');
  }

  /** Counts the pixels of the chart that have the colour of a gap, within a share of its width. */
  const shadedPixels = (fromShare: number, toShare: number) =>
    page.locator('.chart canvas').evaluate(
      (canvas, [from, to]) => {
        const { data } = canvas
          .getContext('2d')
          .getImageData(canvas.width * from, 0, canvas.width * (to - from), canvas.height);
        return data.filter((red, at) => at % 4 === 0 && red > 200 && data[at + 2] < 100).length;
      },
      [fromShare, toShare],
    );

  const expectShaded = (fromShare: number, toShare: number) =>
    eventually(async () => expect(await shadedPixels(fromShare, toShare)).toBeGreaterThan(1000));

  /** The boiler has a clean session, and uses another node for each report. All devices are offline in the morning. */
  async function runNight(): Promise<void> {
    const sensors = await Promise.all(
      SENSORS.map((clientId, at) =>
        connect(brokers[at % nodeCount], {
          version: at % 2 === 0 ? 4 : 5,
          clientId,
          clean: at % 3 === 0,
          keepalive: 0,
        }),
      ),
    );
    for (let step = 0; step < STEPS; step++) {
      const boiler = await connect(brokers[step % nodeCount], { version: 4, clientId: 'boiler-7' });
      await boiler.publish(BOILER_TOPIC, boilerReport(step), { qos: 1 });
      await boiler.disconnect();
      await Promise.all(
        sensors.map((sensor, at) =>
          sensor.publish(`plant/${SENSORS[at]}/level`, `${at + step}`, { qos: 1 + (at % 2) }),
        ),
      );
      await eventually(async () => {
        const { body } = await api().send('GET /api/v1/archive/messages?limit=10000&payloadBytesMax=0');
        expect(body.items?.length).toBe((step + 1) * (SENSORS.length + 1));
      });
      // A step would let a suspicion expire before the suspected node can refute it.
      if (nodeCount > 1) await expectWhole(hosts);
      clocks.advance(STEP_MS);
    }
    const hostile = await connect(brokers.at(-1), { version: 5, clientId: HOSTILE });
    for (const payload of HOSTILE_PAYLOADS)
      await hostile.publish(`plant/${HOSTILE}`.replace('\u202e', ''), payload, { qos: 1 });
    cutAllClients();
  }

  async function findLastNight(when: string): Promise<void> {
    await visit('clients');
    await page.getByLabel('Text').fill('boiler-7');
    await button('Search').click();
    await link(/^boiler-7$/).click();
    await shows('[aria-label="Last messages"] .preview', reportsOf(STEPS - 10, STEPS));
    await picture(`${when}-device`);
    await link(BOILER_TOPIC).click();
    await sees('24 messages, with values from 60 to 97.5');
    await page.goBack();
    await link('Last night').click();
    await sees(boilerReport(0));
    const night = await page.locator('.preview').allTextContents();
    // The reports after 08:00 are left out, and their number depends on the minute.
    expect(night).toEqual(reportsOf(0, night.length));
    expect([21, 22, 23]).toContain(night.length);
    await picture(`${when}-night`);

    await visit('topics');
    await page.getByLabel('Find in the tree').fill(BOILER_TOPIC);
    await sees('No live or retained topic');
    await link('Search the archive').click();
    await sees('24 messages, with values from 60 to 97.5');
    await shows('.preview', reportsOf(0, STEPS));
  }

  beforeAll(async () => {
    clocks = new MachineClocks();
    clocks.setError(-STEPS * STEP_MS);
    if (nodeCount === 1) {
      brokers.push(
        new Broker({ set: { 'threads.mqtt': 2, 'admin.port': 0, 'node.name': 'a' }, env: clocks.env }),
      );
      await brokers[0].start();
    } else {
      for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], {}, clocks.env));
      brokers.push(...hosts.map(({ broker }) => broker));
      await startAll(hosts);
      await expectReplicated(hosts);
    }
    expect((await api().run('archive', 'on', 'plant/#')).code).toBe(0);
    await runNight().catch(error => {
      for (const broker of brokers) console.error(broker.log());
      throw error;
    });
    browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    page = await browser.newPage({ timezoneId: morningZone() });
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    page.on('dialog', dialog => faults.push(dialog.message()));
    await logIn();
  });
  afterEach(async ({ task }) => {
    if (task.result?.state === 'fail') console.error(await page.locator('main').textContent());
    cutAllClients();
    expect(faults).toEqual([]);
  });
  afterAll(async () => {
    await Promise.all([browser?.close(), ...brokers.map(broker => broker.kill9())]);
    for (const broker of brokers) broker.removeFiles();
    clocks.close();
  });

  it("has last night's messages and a chart two clicks from a search", async () => {
    await findLastNight('first');
    await picture('chart');
    // The recording began in the middle of the last day, and the chart begins with it.
    await button('Last day').click();
    await sees(/ to .*these topics were not recorded/);
    await sees('24 messages, with values');
    expect(await shadedPixels(0.1, 0.9)).toBe(0);
    await button('Last hour').click();
    await sees('1 message, with values from 63 to 63');
  });

  it('has them after a rolling restart', async () => {
    for (const broker of brokers) {
      await broker.restart();
      if (nodeCount > 1) await expectReplicated(hosts);
    }
    if (nodeCount > 1) await expectWhole(hosts);
    await logIn();
    await findLastNight('restarted');
    expect(await page.locator('.gaps.warn').count()).toBe(0);
  });

  it('shows hostile names and payloads as text, and exports them exactly', async () => {
    await visit(`archive?${new URLSearchParams({ clientId: HOSTILE, order: 'oldest' })}`);
    await sees('<script>alert(1)</script>');
    const records = csvRecords(await download('Export CSV'));
    expect(records.map(({ clientid }) => clientid)).toEqual(HOSTILE_PAYLOADS.map(() => HOSTILE));
    const lines = (await download('Export NDJSON')).trimEnd().split('\n');
    for (const exported of [records, lines.map(line => JSON.parse(line))])
      expect(exported.map(one => payloadOfRecord(one).toString('hex'))).toEqual(
        HOSTILE_PAYLOADS.map(one => one.toString('hex')),
      );
    await sees('The file may lack messages');
    await link('plant/<img').click();
    await sees('Chart of the topic');
    await page.getByLabel('Client id').fill('');
    await page.getByLabel('Order').selectOption('newest');
    await button('Search').click();
    await shows('[name="number"] option', ['["<b>bold</b>"]', 'plain']);
    await shows(
      'td[data-title="From"]',
      HOSTILE_PAYLOADS.map(() => HOSTILE_AS_SHOWN),
    );
    for (const at of [0, 3]) await page.locator('td summary').nth(at).click();
    await sees('1.0 MB, of which the first');
    expect(await page.locator('main :is(img, script, b)').count()).toBe(0);
    await picture('hostile');
  });

  it('exports the same Parquet rows as the command', async () => {
    const rowsOf = (path: string) =>
      parquetReadObjects({
        file: Uint8Array.from(readFileSync(path)).buffer,
        utf8: false,
        compressors: { GZIP: bytes => gunzipSync(bytes) },
      });
    await visit('archive?filter=plant/%23&order=oldest');
    const [file] = await Promise.all([page.waitForEvent('download'), button('Export Parquet').click()]);
    const output = `${await file.path()}.parquet`;
    expect((await api().run('archive', 'export', 'plant/#', '--output', output)).code).toBe(0);
    const rows = await rowsOf(await file.path());
    expect(rows).toHaveLength(STEPS * (SENSORS.length + 1) + HOSTILE_PAYLOADS.length);
    expect(isDeepStrictEqual(rows, await rowsOf(output))).toBe(true);
  });

  it('pages through all messages, and ends an export on request and when the operator leaves', async () => {
    await visit('archive?filter=plant/%2B/level&order=oldest');
    await button('Next').click();
    await sees('26 to 50');
    expect(csvRecords(await download('Export CSV'))).toHaveLength(STEPS * SENSORS.length);
    // The browser holds the second page of each export, so that the export cannot finish first.
    const isSecondPage = (url: URL) =>
      url.searchParams.get('limit') === '1000' && url.searchParams.has('cursor');
    await page.route(isSecondPage, () => undefined);
    for (const end of [() => button('Cancel the export').click(), () => link('Bans').click()]) {
      await button('Export NDJSON').click();
      await sees('1,000 messages so far');
      await picture('export');
      await Promise.all([page.waitForEvent('requestfailed', one => isSecondPage(new URL(one.url()))), end()]);
    }
    await page.unroute(isSecondPage);
  });

  it("starts a recording on a topic's page, with a warning", async () => {
    await visit('topics?topic=office/door');
    await button('Record this topic').click();
    await sees('not replicated, and backups do not contain them');
    await picture('record');
    await button('Record').click();
    await sees('The recording is on');
    const door = await connect(brokers.at(-1), { version: 5, clientId: 'door' });
    await door.publish('office/door', '1', { qos: 1 });
    await eventually(async () =>
      expect((await api().send('GET /api/v1/archive/messages?clientId=door')).body.items).toHaveLength(1),
    );
    await card('Past messages').getByRole('button', { name: 'Refresh' }).click();
    await shows('[aria-label="Past messages"] .preview', ['1']);
    await visit(`topics?topic=${BOILER_TOPIC}`);
    await sees('24 messages, with values');
    await picture('topic');
    await visit('archive');
    await button('Settings').click();
    expect(await page.getByLabel('Topic filters').inputValue()).toBe('plant/#\noffice/door');
    await page.getByLabel('Size on each node').fill('2 GiB');
    await picture('settings');
    await button('Save').click();
    await sees('up to 2 GiB on each node');
  });

  it("keeps another tenant's search apart from the chosen tenant", async () => {
    await api().send('PUT /api/v1/archive?tenant=acme', { filters: ['#'] });
    await visit('client?id=boiler-7&of=acme');
    await sees('The archive has no such message');
    await link('Search and export').click();
    await page.getByLabel('Client id').fill('');
    await button('Search').click();
    await sees('in the tenant acme');
    await sees('The archive has no such message');
    expect(page.url()).not.toContain('tenant=');
  });

  it('gives a viewer no button that changes something', async () => {
    const { body } = await api().send('POST /api/v1/keys', { name: 'reader', role: 'viewer' });
    await button('Log out').click();
    await page.getByLabel('Key', { exact: true }).fill('reader');
    await page.getByLabel('Secret').fill(body.secret);
    await button('Log in').click();
    await link('Archive').click();
    await sees('is set to record');
    await sees('1 to 25');
    await shows('main button', [
      'Search',
      'Last hour',
      'Last day',
      'Last week',
      'Last night',
      'Refresh',
      'Export CSV',
      'Export NDJSON',
      'Export Parquet',
      'Previous',
      'Next',
    ]);
    await visit('topics?topic=not/recorded');
    await sees('does not record this topic');
    expect(await button('Record this topic').count()).toBe(0);
    await logIn();
  });

  it.runIf(nodeCount > 1)('names a killed node, and never calls a change complete without it', async () => {
    await brokers[2].kill9();
    await eventually(async () => {
      const { stdout, stderr } = await api().run('archive', 'export', BOILER_TOPIC);
      expect(stdout.trimEnd().split('\n')).toHaveLength(16);
      expect(stderr).toMatch(
        /gap .* node c: a node does not answer.*incomplete, because node c did not answer/s,
      );
    });
    expect((await api().run('archive')).stderr).toContain('node c did not answer');
    // The change needs a leader of the map, which the killed node may have been.
    await eventually(async () => {
      const { ranges } = await hosts[0].ask<RangesReport>('GET', '/kv/ranges');
      expect(ranges.find(({ service }) => service === 'map').state).toBe('degraded');
    });
    expect((await api().run('archive', 'on', '--days', '8')).stderr).toContain(
      'node c has not applied it yet',
    );
    await visit('client?id=sensor-12');
    await sees(/node c: a node does not answer/);
    await sees('Messages may still have been published');
    await picture('killed');
    await brokers[2].launch();
    await expectReplicated(hosts);
  });

  it.runIf(nodeCount > 1)('shows a stopped node as a gap, in the dashboard and in the commands', async () => {
    const drain = await api().run('node', 'drain', 'c', '--for-good', '--force', '--notice', '0');
    expect(drain.stderr).toMatch(/The archive of node c \(.*\) leaves with it/);
    await brokers[2].stop();
    await eventually(async () =>
      expect((await api().run('archive', 'list', 'plant/sensor-12/level')).stderr).toMatch(
        /gap .* node c: a node has left/,
      ),
    );
    await visit(`archive?filter=${BOILER_TOPIC}`);
    await sees('16 messages, with values');
    await card('Messages')
      .getByText(/node c: a node has left/)
      .waitFor();
    await expectShaded(0.6, 0.9);
    await picture('stopped');
    await visit('client?id=sensor-12');
    await sees('Messages may still have been published');
    await sees(/node c: a node has left/);
    const { stdout } = await api().run('archive', 'delete', '--before', '705min', '--yes');
    expect(stdout).toMatch(/^the deletion of .* is stored, but node c has not applied it yet/);
  });

  it('counts old messages before it deletes them', async () => {
    await visit(`archive?filter=${BOILER_TOPIC}`);
    await button('Delete old messages').click();
    await page.getByLabel('Before').fill('6m');
    await button('Count').click();
    await sees('could mean minutes or months');
    await page.getByLabel('Before').fill('now');
    await button('Count').click();
    await sees(nodeCount === 1 ? 'This deletes 1,471 messages' : 'This deletes at least');
    await picture('deletion');
    await button('Delete').click();
    await sees(nodeCount === 1 ? 'Deleted 1,471 messages from before' : 'node c has not applied it yet');
    await sees('The archive has no such message');
    await sees('messages have expired, were deleted');
  });
});
