/**
 * An operator asks in Chromium why a tracker was silent last night, and whether it got its commands. With
 * `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there, of which `timeline-1280.png` is docs/pictures/timeline.png.
 */
import { join } from 'node:path';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const MINUTE_MS = 60_000;
const TRACKER = { version: 4, clientId: 'tracker-17', clean: false } as const;
const HOSTILE = '<img src=x onerror=alert(1)>';

describe.skipIf(lacksProgram('chromium'))("a tracker's timeline", () => {
  let clocks: MachineClocks;
  let broker: Broker;
  let browser: Browser;
  let page: Page;
  const faults: string[] = [];
  const api = () => new ApiClient(broker);
  const timeline = () => page.getByRole('region', { name: 'Timeline', exact: true });
  const recorded = async (text: string) =>
    eventually(async () =>
      expect(
        JSON.stringify((await api().send('GET /api/v1/archive/timeline?clientId=tracker-17')).body),
      ).toContain(text),
    );

  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    for (const width of [390, 1280]) {
      await page.setViewportSize({ width, height: 900 });
      await eventually(async () =>
        expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(width),
      );
      if (folder !== undefined) await page.screenshot({ path: join(folder, `${name}-${width}.png`) });
    }
  }

  async function findTracker(): Promise<void> {
    await page.goto('about:blank');
    await page.goto(/http\S+/.exec((await api().run('dashboard')).stdout)![0]);
    await page.getByRole('link', { name: 'Clients' }).first().click();
    await page.getByLabel('Text').fill('tracker-17');
    await page.getByRole('button', { name: 'Search', exact: true }).last().click();
    await page
      .getByRole('link', { name: /^tracker-17$/ })
      .first()
      .click();
  }

  async function sendCommand(name: string, properties = {}): Promise<void> {
    const message = { topic: `devices/tracker-17/down/${name}`, payload: 'now', qos: 1, properties };
    expect(await api().status('POST /api/v1/publish', message)).toBe(200);
  }

  beforeAll(async () => {
    clocks = new MachineClocks();
    clocks.setError(-12 * 60 * MINUTE_MS);
    const set = {
      'threads.mqtt': 1,
      'admin.port': 0,
      'node.name': 'a',
      'events.deliveryTopics': 'devices/+/down/#',
    };
    broker = new Broker({ set, env: clocks.env });
    await broker.start();
    browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    // It is between 09:00 and 10:00 there.
    const behindHours = ((new Date().getUTCHours() - 9 + 36) % 24) - 12;
    page = await browser.newPage({ timezoneId: `Etc/GMT${behindHours < 0 ? '' : '+'}${behindHours}` });
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    page.on('dialog', dialog => faults.push(dialog.message()));
  });

  afterAll(async () => {
    await browser?.close();
    await broker?.stop();
    clocks.close();
  });

  it('is turned on with one button', async () => {
    const tracker = await connect(broker, TRACKER);
    await tracker.subscribe('devices/tracker-17/down/#', { qos: 1 });
    await tracker.disconnect();
    const refusal = await api().run('clients', 'timeline', 'tracker-17');
    expect([refusal.code, refusal.stderr]).toEqual([1, expect.stringContaining('archive on --events')]);
    await findTracker();
    await page.getByRole('button', { name: 'Record timelines' }).click();
    await page.getByRole('button', { name: 'Record', exact: true }).click();
    await timeline().getByText('Nothing is recorded of this client id').waitFor();
    await picture('empty');
    expect((await api().run('archive', 'on', '--events', 'devices/+/up/#')).stdout).toContain(
      '$SYS/brokers/#',
    );
  });

  it('answers the question with one search and one click, and in the command', async () => {
    const report = '{"lat":52.5163,"lon":13.3777,"volts":3.41}';
    const evening = await connect(broker, {
      ...TRACKER,
      keepalive: 60,
      will: { topic: 'devices/tracker-17/up/state', payload: Buffer.from('offline') },
    });
    await evening.publish('devices/tracker-17/up/position', report, { qos: 1 });
    await eventually(async () => {
      clocks.advance(MINUTE_MS / 2);
      await evening.ended(300);
    });
    clocks.advance(90 * MINUTE_MS);
    await sendCommand('unlock', { messageExpiryInterval: 3600 });
    await sendCommand('interval');
    await recorded('interval');
    clocks.advance(60 * MINUTE_MS);
    await recorded('expired');
    clocks.advance(360 * MINUTE_MS);
    for (let wakeUps = 0; wakeUps < 18; wakeUps++) {
      const tracker = await connect(broker, TRACKER);
      if (wakeUps === 0) await tracker.receiveTexts(1);
      await tracker.publish('devices/tracker-17/up/position', wakeUps === 16 ? HOSTILE : report, { qos: 1 });
      await tracker.disconnect();
      clocks.advance(10 * MINUTE_MS);
    }
    await sendCommand('firmware');
    await recorded('firmware');

    await findTracker();
    await timeline().getByText('3 commands: 1 delivered, 1 undelivered, 1 waiting.').waitFor();
    const answers = [
      /At the end of this timeline, the device has been silent for 10 min.*The longest silence/s,
      /last will\s*devices\/tracker-17\/up\/state\s*offline/,
      /The longest silence lasted 9 h.*because no packet arrived within one and a half times the keep-alive/,
      /down\/unlock\s*undelivered at .* because it expired/,
      /down\/interval\s*delivered at/,
      /down\/firmware\s*waiting/,
    ];
    const printed = (await api().run('clients', 'timeline', 'tracker-17', '--from', '1d')).stdout;
    for (const answer of answers)
      for (const text of [await timeline().textContent(), printed]) expect(text).toMatch(answer);
    await picture('timeline');
    await timeline()
      .getByText(/17 normal connections and 17 messages/)
      .click();
    await timeline().getByText(HOSTILE).waitFor();
    expect((await api().run('clients', 'history', 'tracker-17')).stdout).toMatch(
      /\d{4}-\d\d-\d\d .*keep-alive/,
    );
    if (process.env.SHOALMQ_SCREENSHOTS) console.info(printed);
  });

  it('names the gap of a crash', async () => {
    await connect(broker, { ...TRACKER, clientId: 'other' });
    await broker.kill9();
    await broker.launch();
    await findTracker();
    await timeline().getByText('the node or one of its threads ended').first().waitFor();
    await picture('crash');
    expect(faults).toEqual([]);
  });

  it('keeps its period on Back, and follows the end of the session', async () => {
    await page.getByLabel('Period').selectOption('Last week');
    await timeline().getByRole('link', { name: 'Search and export' }).click();
    await page.getByLabel('Topic filter').waitFor();
    await page.goBack();
    await timeline().getByText('1 waiting.').waitFor();
    expect(await page.getByLabel('Period').inputValue()).toBe('Last week');
    await timeline()
      .getByText(/^Read at /)
      .waitFor();
    for (const within of [page, page.getByRole('dialog')])
      await within.getByRole('button', { name: 'End session' }).click();
    await timeline()
      .getByText(/^3 commands: (?!.*waiting)/)
      .waitFor();
  });
});
