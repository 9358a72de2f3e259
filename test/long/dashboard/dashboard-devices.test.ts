/**
 * An operator looks in Chromium for the troubled ones among 300 devices: ten have died, three have stopped publishing, two
 * share a client id, and one sends 40 % of all messages. With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there.
 */
import { connect, type Socket } from 'node:net';
import { join } from 'node:path';
import { generate } from 'mqtt-packet';
import { type Browser, chromium, type Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const SENSORS = Array.from({ length: 295 }, (_, at) => `sensor-${at + 100}`);
const DEAD = [...SENSORS.slice(0, 7), '<img src=x onerror=alert(1)>', '=1+1', 'red\u001b[31m\u202e'];
const DEAD_AS_SHOWN = [...DEAD.slice(0, -1), 'red\\u{1b}[31m\\u{202e}'];
const SILENT = SENSORS.slice(20, 23);
const LOUD = SENSORS[42];
const REPORT = generate({
  cmd: 'publish',
  topic: 'reports',
  payload: '21.5',
  qos: 0,
  dup: false,
  retain: false,
});

/** A device that reports every second, and connects to the next node when it has no connection. */
class Sensor {
  readonly clientId: string;
  messages = 1;
  private socket: Socket | undefined;
  private readonly timer: NodeJS.Timeout;

  constructor(clientId: string, brokers: readonly Broker[], number: number, localAddress = '127.0.0.1') {
    this.clientId = clientId;
    let turn = number;
    this.timer = setInterval(() => {
      if (this.socket?.closed === false)
        return void this.socket.write(Buffer.concat(Array(this.messages).fill(REPORT)));
      const { host, ports } = brokers[turn++ % brokers.length];
      this.socket = connect({ host, port: ports.tcp, localAddress }).on('error', () => undefined);
      this.socket.resume().write(generate({ cmd: 'connect', clientId, keepalive: 0 }));
    }, 1_000);
  }

  die(): void {
    clearInterval(this.timer);
    if (this.socket?.destroyed === false) this.socket.resetAndDestroy();
  }
}

describe.skipIf(lacksProgram('chromium')).each([1, 3])('a fleet on %i nodes', nodeCount => {
  const hosts: ClusterHost[] = [];
  const brokers: Broker[] = [];
  const sensors: Sensor[] = [];
  const faults: string[] = [];
  let browser: Browser;
  let page: Page;

  const api = () => new ApiClient(brokers[0]);
  const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
  const click = (name: string | RegExp) => page.getByRole('link', { name }).first().click();
  const ids = () => page.locator('td[data-title="Client id"]').allTextContents();

  const expectCounts = (counts: object) =>
    eventually(async () =>
      expect((await api().send('GET /api/v1/devices?silentSeconds=4')).body).toMatchObject({
        counts,
        missing: [],
      }),
    );

  /** Checks that the page fits a phone. */
  async function picture(name: string): Promise<void> {
    const folder = process.env.SHOALMQ_SCREENSHOTS;
    for (const width of [390, 1360]) {
      await page.setViewportSize({ width, height: 900 });
      await eventually(async () =>
        expect(await page.evaluate('document.documentElement.scrollWidth'), name).toBe(width),
      );
      if (folder !== undefined)
        await page.screenshot({ path: join(folder, `${nodeCount}-${name}-${width}.png`) });
    }
  }

  async function follow(count: string | RegExp): Promise<void> {
    await click('Overview');
    await click(count);
    await sees('The records began');
  }

  async function askAllQuestions(when: string): Promise<void> {
    await expectCounts({ gone: 10, lost: 10, silent: 3, reconnecting: 1 });
    await page.goto('about:blank');
    await page.goto((await api().run('dashboard')).stdout.trim());
    await sees('without a DISCONNECT');
    expect(await page.getByRole('navigation', { name: 'Devices' }).textContent()).toContain('10 gone');
    await picture(`${when}-overview`);
    await follow('10 gone');
    expect((await ids()).sort()).toEqual([...DEAD_AS_SHOWN].sort());
    const titles = await page.locator('th').allTextContents();
    expect([titles.includes('Tenant'), titles.includes('Node')]).toEqual([false, nodeCount > 1]);
    await picture(`${when}-gone`);
    await click('<img');
    await sees(/It left .* ago, and last published/);
    await picture(`${when}-dead`);
    await follow(/silent for/);
    expect((await ids()).slice(0, 3).sort()).toEqual(SILENT);
    await picture(`${when}-silent`);
    await follow('1 reconnecting');
    expect(await ids()).toEqual(['twin']);
    await sees('at 127.0.0.2 and 127.0.0.3');
    await picture(`${when}-reconnecting`);
    await click('twin');
    await sees('Give each its own client id');
    await picture(`${when}-twin`);
    await follow(/the loudest sends/);
    expect((await ids())[0]).toBe(LOUD);
    await picture(`${when}-loudest`);
  }

  beforeAll(async () => {
    if (nodeCount === 1) {
      brokers.push(new Broker({ set: { 'threads.mqtt': 2 } }));
      await brokers[0].start();
    } else {
      for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0]));
      brokers.push(...hosts.map(({ broker }) => broker));
      await startAll(hosts);
      await expectReplicated(hosts);
    }
    for (const id of new Set([...SENSORS, ...DEAD])) sensors.push(new Sensor(id, brokers, sensors.length));
    sensors.find(({ clientId }) => clientId === LOUD).messages = 190;
    await eventually(async () =>
      expect((await api().send('GET /api/v1/devices?view=silent')).body.total).toBe(298),
    );
    for (const last of [2, 3]) sensors.push(new Sensor('twin', brokers, last, `127.0.0.${last}`));
    for (const sensor of sensors) {
      if (DEAD.includes(sensor.clientId)) sensor.die();
      if ([...SILENT, 'twin'].includes(sensor.clientId)) sensor.messages = 0;
    }
    browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    page = await browser.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    page.on('dialog', dialog => faults.push(`a script ran: ${dialog.message()}`));
  });
  afterEach(() => expect(faults.splice(0)).toEqual([]));
  afterAll(async () => {
    await browser?.close();
    for (const sensor of sensors) sensor.die();
    await Promise.all(brokers.map(broker => broker.kill9()));
    for (const broker of brokers) broker.removeFiles();
  });

  it('answers each question within two clicks of the Overview', () => askAllQuestions('before'));

  it('gives the same answers after a rolling restart', async () => {
    for (const broker of brokers) {
      await broker.restart();
      if (nodeCount > 1) await expectWhole(hosts);
    }
    await askAllQuestions('after');
  });

  it('offers to explain an absent id among similar ones, and forgets a device', async () => {
    await page.goto(`${api().url}/#/clients?text=sensor-17`);
    await sees('sensor-170');
    await click('Ask why this client id is absent');
    await sees('No connection of this client id is on record');
    await follow('10 gone');
    await click('=1+1');
    for (const within of [page, page.getByRole('dialog')])
      await within.getByRole('button', { name: 'Forget' }).click();
    await sees('No connection of this client id is on record');
    await follow('9 gone');
  });

  if (nodeCount > 1)
    it('says what it cannot know while a node is dead', async () => {
      await brokers[1].kill9();
      await follow(/possibly gone/);
      await sees('It is unknown which devices are gone, because node b');
      expect(await page.locator('main .notice', { hasText: 'did not answer' }).count()).toBe(1);
      expect(new Set(await page.locator('td[data-title="State"]').allTextContents())).toEqual(
        new Set(['unknown']),
      );
      await picture('killed');
    });
});
