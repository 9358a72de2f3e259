/**
 * Compares the archive's pages, charts and exports in Chromium with a ledger, and checks that they say what they leave out.
 * With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there.
 */
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { type Browser, type BrowserContext, chromium, type Page, type Route } from 'playwright-core';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect, cutAllClients, sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import { downloadOf, QUIET } from '../../support/long/browser.js';
import { clickThrough, exportedPayloads, type Fields } from '../../support/long/clicks.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import { csvRecords } from '../../support/unit/program/cli/exported.js';

const HOUR_MS = 3_600_000;
/** The ledger has a burst of messages at each full hour of age. A search begins and ends between two of them. */
const HOURS = 4;
const PER_PAGE = 25;
const ZONES = ['UTC', 'Asia/Kathmandu', 'America/Phoenix', 'Pacific/Kiritimati'];
const CLOCK_ERRORS_MS = [-120_000, 120_000, -50 * HOUR_MS, 3 * HOUR_MS];
const CLIENTS = ['left', 'right'];
const TOPICS = ['line/a', 'line/b'];
const AGE_HOURS = { '1h': 1, '90min': 1.5, '150min': 2.5, '210min': 3.5, '1d': 24, '7d': 168 };

interface Entry {
  readonly payload: string;
  readonly topic: string;
  readonly clientId: string;
  readonly ageHours: number;
}

describe.skipIf(lacksProgram('chromium')).each([1, 3])(
  'the answers of the archive on %i nodes',
  nodeCount => {
    const hosts: ClusterHost[] = [];
    const brokers: Broker[] = [];
    const faults: string[] = [];
    const ledger: Entry[] = [];
    const random = randomFor(`searches on ${nodeCount} nodes`);
    let clocks: MachineClocks;
    let browser: Browser;
    let login: Awaited<ReturnType<BrowserContext['storageState']>>;
    let origin: string;
    let page: Page;

    const api = () => new ApiClient(brokers[0]);
    const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
    const button = (name: string) => page.getByRole('button', { name, exact: true }).last();
    const field = (name: string) => page.getByLabel(name, { exact: true });
    const visit = (address: string) => page.goto(new URL(`#/${address}`, origin).href);
    const shows = (selector: string, texts: readonly string[]) =>
      eventually(async () => expect(await page.locator(selector).allTextContents()).toEqual(texts));

    async function openPage(timezoneId = 'UTC'): Promise<void> {
      await page?.context().close();
      page = await browser.newPage({
        timezoneId,
        storageState: login,
        viewport: { width: 1280, height: 900 },
      });
      page.setDefaultTimeout(DEADLINE_MS);
      page.on('pageerror', error => faults.push(error.message));
    }

    async function picture(name: string): Promise<void> {
      const folder = process.env.SHOALMQ_SCREENSHOTS;
      if (folder !== undefined) await page.screenshot({ path: join(folder, `${nodeCount}-${name}.png`) });
    }

    /** Each message has a millisecond of its own, so that all nodes agree on the order. */
    async function send(clientId: string, messages: readonly (readonly [string, string | Buffer])[], at = 0) {
      const client = await connect(brokers[at % nodeCount], { version: 5, clientId });
      for (const [topic, payload] of messages) {
        await client.publish(topic, payload, { qos: 1 });
        await sleep(3);
      }
      await client.disconnect();
    }

    async function burst(ageHours: number, length: number): Promise<void> {
      for (const clientId of CLIENTS) {
        const entries = Array.from({ length }, (_, at) => ({
          payload: String(ledger.length + at),
          topic: random.pick(TOPICS),
          clientId,
          ageHours,
        }));
        await send(
          clientId,
          entries.map(({ topic, payload }) => [topic, payload]),
          random.below(nodeCount),
        );
        ledger.push(...entries);
      }
    }

    /** Writes a time in one of the forms that an operator may type. */
    function typed(ageHours: number | undefined, timeZone: string): string {
      if (ageHours === undefined) return '';
      const date = new Date(Date.now() - ageHours * HOUR_MS);
      const local = date.toLocaleString('sv-SE', { timeZone });
      return random.pick([`${ageHours * 60}min`, `${ageHours}h`, local, date.toISOString()]);
    }

    beforeAll(async () => {
      clocks = new MachineClocks();
      clocks.setError(-HOURS * HOUR_MS);
      if (nodeCount === 1) {
        brokers.push(
          new Broker({ set: { 'threads.mqtt': 2, 'admin.port': 0, 'node.name': 'a' }, env: clocks.env }),
        );
        await brokers[0].start();
      } else {
        for (const name of ['a', 'b', 'c'])
          hosts.push(await ClusterHost.make(name, hosts[0], {}, clocks.env));
        brokers.push(...hosts.map(({ broker }) => broker));
        await startAll(hosts);
        await expectReplicated(hosts);
      }
      expect((await api().send('PUT /api/v1/archive', { filters: ['#'] })).body.pending).toEqual([]);
      for (let ageHours = HOURS; ageHours > 0; ageHours--) {
        await burst(ageHours, 12);
        // A step would let a suspicion expire before the suspected node can refute it.
        if (nodeCount > 1) await expectWhole(hosts);
        clocks.advance(HOUR_MS);
      }
      browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
      await openPage();
      await page.goto(/http\S+/.exec((await api().run('dashboard')).stdout)![0]);
      await page.getByRole('link', { name: 'Archive' }).first().waitFor();
      [login, origin] = [await page.context().storageState(), page.url()];
    });
    afterEach(async ({ task }) => {
      if (task.result?.state === 'fail') console.error(await page.locator('body').textContent());
      cutAllClients();
      expect(faults).toEqual([]);
    });
    afterAll(async () => {
      await Promise.all([browser?.close(), ...brokers.map(broker => broker.kill9())]);
      for (const broker of brokers) broker.removeFiles();
      clocks.close();
    });

    const tags = nodeCount === 1 ? ['smoke'] : [];
    it.each(ZONES)(
      'has the messages of the ledger in pages, chart and export, in %s',
      { tags },
      async timeZone => {
        await openPage(timeZone);
        for (let round = 0; round < cases(3); round++) {
          const fromHours = random.pick([undefined, 4.5, 3.5, 2.5]);
          const toHours = random.pick([undefined, undefined, 0.5, 1.5]);
          const [topic, clientId] = [random.pick(['line/+', ...TOPICS]), random.pick(['', '', ...CLIENTS])];
          const order = random.pick(['newest', 'oldest']);
          const errorMs = random.pick(CLOCK_ERRORS_MS);
          await page.clock.setSystemTime(Date.now() + errorMs);
          await visit('archive?filter=none');
          await sees('The archive has no such message');
          await field('Topic filter').fill(topic);
          await field('Client id').fill(clientId);
          await field('From').fill(typed(fromHours, timeZone));
          await field('To').fill(typed(toHours, timeZone));
          await field('Order').selectOption(order);
          // These messages are still in their mqtt threads when the search begins.
          await burst(0, 1);
          await button('Search').click();
          const expected = ledger
            .filter(one => one.ageHours < (fromHours ?? Infinity) && one.ageHours > (toHours ?? -1))
            .filter(one => [one.topic, 'line/+'].includes(topic) && [one.clientId, ''].includes(clientId))
            .map(({ payload }) => payload);
          if (order === 'newest') expected.reverse();
          for (let skipped = 0; skipped < expected.length; skipped += PER_PAGE) {
            if (skipped > 0) await button('Next').click();
            await shows('.preview', expected.slice(skipped, skipped + PER_PAGE));
            await burst(0, 1);
            await page.clock.setSystemTime(Date.now() + errorMs + (skipped + 1) * HOUR_MS);
          }
          if (topic !== 'line/+')
            await sees(
              new RegExp(`^${expected.length.toLocaleString('en')} messages?, with values|has 0 messages`),
            );
          expect(await exportedPayloads(page)).toEqual(expected);
          expect(await page.getByText('has 0 messages').count()).toBe(Number(expected.length === 0));
        }
      },
    );

    function payloadsFor(fields: Fields): string[] {
      const found = ledger
        .filter(
          one =>
            one.ageHours < (AGE_HOURS[fields.From] ?? Infinity) &&
            one.ageHours > (AGE_HOURS[fields.To] ?? -1),
        )
        .filter(one => [one.topic, 'line/+', '#', ''].includes(fields['Topic filter']))
        .filter(one => [one.clientId, ''].includes(fields['Client id']) && fields.Tenant === 'default')
        .map(({ payload }) => payload);
      return fields.Order === 'newest' ? found.reverse() : found;
    }

    it('shows what its fields say after any clicks on Archive', { tags }, async () => {
      await api().send('PUT /api/v1/tenants/acme', {});
      await api().send('PUT /api/v1/archive?tenant=acme', { filters: ['#'] });
      await openPage();
      await clickThrough(page, random, {
        address: new URL('#/archive', origin).href,
        entries: {
          Tenant: ['default', 'default', 'acme'],
          'Topic filter': ['', 'line/+', ...TOPICS],
          'Client id': ['', ...CLIENTS],
          From: ['', '150min', '210min'],
          To: ['', '90min'],
          Order: ['newest', 'oldest'],
        },
        buttons: ['Search', 'Search', 'Last hour', 'Last day', 'Last week'],
        links: page.locator('td[data-title="Topic"] a'),
        async check(fields) {
          const expected = payloadsFor(fields);
          expect(await page.locator('.preview').allTextContents()).toEqual(expected.slice(0, PER_PAGE));
          if (expected.length === 0) return sees(/The archive has no such message|must be earlier/);
          expect(await exportedPayloads(page)).toEqual(expected);
          if (TOPICS.includes(fields['Topic filter']))
            await sees(new RegExp(`^${expected.length} messages?, with`));
        },
      });
    });

    it('shows what its fields say after any clicks on Clients', { tags }, async () => {
      await api().send('PUT /api/v1/users/dev?tenant=acme', { password: 'secret' });
      await api().send('PUT /api/v1/definitions/chains/login', {
        links: [{ kind: 'users' }],
        anonymous: true,
      });
      const devices = CLIENTS.map(id => ({ id, tenant: 'default', state: 'gone' }));
      for (const line of [
        'default door-1 connected',
        'default door-2 connected',
        'default pump-2 gone',
        'acme door-2 gone',
        'acme door-3 stored',
        'acme pump-1 connected',
      ]) {
        const [tenant, id, state] = line.split(' ');
        const login = tenant === 'acme' && { username: 'acme/dev', password: 'secret' };
        const client = await connect(brokers[0], {
          version: 4,
          clientId: id,
          clean: state !== 'stored',
          keepalive: 0,
          ...login,
        });
        if (state !== 'connected') await client.disconnect();
        devices.push({ id, tenant, state });
      }
      const texts = ['', 'door', 'door-2', 'pump', 'or-'];
      await openPage();
      await clickThrough(page, random, {
        address: new URL('#/clients', origin).href,
        entries: {
          Tenant: ['', 'default', 'acme'],
          Condition: ['prefix', 'contains'],
          Text: texts,
          State: ['', 'true', 'false'],
          'Client id begins with': texts,
        },
        buttons: ['Search'],
        links: page.getByRole('link', { name: /^(All|Gone)$|whose id begins/ }),
        async check({ Tenant, Condition, Text, State, 'Client id begins with': prefix }) {
          const isFound = ({ id, state }: (typeof devices)[number]) => {
            if (prefix !== undefined) return state !== 'connected' && id.startsWith(prefix);
            if (!(Condition === 'prefix' || state === 'gone' ? id.startsWith(Text) : id.includes(Text)))
              return false;
            if (state === 'gone') return Text !== '' && State !== 'true';
            return [String(state === 'connected'), ''].includes(State);
          };
          const expected = devices.filter(one => [one.tenant, ''].includes(Tenant) && isFound(one));
          const links = await page
            .locator('td[data-title="Client id"] a')
            .evaluateAll(all => all.map(one => one.hash));
          expect(await page.getByText('Loading…').count()).toBe(0);
          expect(new Set(links.map(link => /id=[^&]*&of=[^&]*/.exec(link)![0]))).toEqual(
            new Set(expected.map(({ id, tenant }) => `id=${id}&of=${tenant}`)),
          );
        },
      });
    });

    it("shows what its fields say after any clicks on a device's page", { tags }, async () => {
      await api().send('PUT /api/v1/archive', { filters: ['#', '$SYS/brokers/#'] });
      onTestFinished(async () => void (await api().send('PUT /api/v1/archive', { filters: ['#'] })));
      await (await connect(brokers[0], { version: 5, clientId: 'left', keepalive: 0 })).subscribe('line/a');
      // It is between 10:00 and 11:00 there, so last night has only the oldest messages.
      const behindHours = ((new Date().getUTCHours() - 10 + 36) % 24) - 12;
      const timezoneId = `Etc/GMT${behindHours < 0 ? '' : '+'}${behindHours}`;
      await openPage(timezoneId);
      const other = await browser.newPage({ storageState: login, timezoneId });
      onTestFinished(() => other.close());
      const exportOf = async (link: string) => {
        await other.goto('about:blank');
        await other.goto(link);
        return exportedPayloads(other);
      };
      const exports = new Map<string, string[]>();
      const sent = ledger
        .filter(({ clientId }) => clientId === 'left')
        .map(({ payload }) => payload)
        .reverse();
      await clickThrough(page, random, {
        address: new URL('#/client?id=left', origin).href,
        entries: { Period: ['Since yesterday', 'Last night', 'Last week'], Topic: TOPICS, QoS: ['0', '1'] },
        buttons: ['Explain'],
        further: field('Period'),
        async check({ Period, Topic, QoS }) {
          await sees(/^Commands are not shown/);
          for (const fold of await page.locator('.timeline details:not([open]) summary').all())
            await fold.click();
          const link = await page.getByRole('link', { name: 'Search and export' }).evaluate(one => one.href);
          if (!exports.has(link)) exports.set(link, await exportOf(link));
          const exported = exports.get(link)!;
          expect(await page.locator('.timeline .preview').allTextContents()).toEqual(exported);
          expect(exported).toEqual(Period === 'Last night' ? sent.slice(-exported.length) : sent);
          expect(exported.length < sent.length).toBe(Period === 'Last night');
          if (Topic === '') return;
          const { summary } = (await api().send(`GET /api/v1/clients/left/explain?topic=${Topic}&qos=${QoS}`))
            .body;
          expect(await page.locator('.results strong').allTextContents()).toEqual([summary]);
        },
      });
    });

    it('keeps its page and range on a reload, and begins anew when Search is pressed', async () => {
      await openPage();
      await visit('archive?filter=line/%2B&from=5h');
      await button('Next').click();
      await sees('26 to 50');
      const second = await page.locator('.preview').allTextContents();
      await burst(0, 1);
      await page.reload();
      await shows('.preview', second);
      await button('Search').click();
      await sees('1 to 25');
      await sees(new RegExp(`^${ledger.at(-1)!.payload}$`));
      await picture('list');
    });

    it('gives a colleague in another time zone the same period and page', async () => {
      const shown = async () => {
        await page.locator('.preview').first().waitFor();
        return page.locator('.preview').allTextContents();
      };
      const expectSameInOtherZone = async () => {
        const [payloads, address] = [await shown(), page.url()];
        await burst(0, 1);
        await openPage('America/Phoenix');
        await page.goto(address);
        await shows('.preview', payloads);
      };
      const dateOf = (ageHours: number) => new Date(Math.floor(Date.now() / 60_000 - ageHours * 60) * 60_000);
      const local = (date: Date, timeZone: string) => date.toLocaleString('sv-SE', { timeZone }).slice(0, -3);

      await openPage('Asia/Kathmandu');
      await visit('archive?filter=none');
      const [from, to] = [dateOf(3.5), dateOf(2.5)];
      await field('Topic filter').fill('line/+');
      await field('From').fill(local(from, 'Asia/Kathmandu'));
      await field('To').fill(local(to, 'Asia/Kathmandu'));
      await button('Search').click();
      await expectSameInOtherZone();
      expect(await field('From').inputValue()).toBe(local(from, 'America/Phoenix'));
      // Another form of the same time changes nothing.
      await field('To').fill(to.toISOString());
      await button('Search').click();
      await page.locator('[inert]').waitFor({ state: 'detached' });

      await openPage('Asia/Kathmandu');
      await visit('archive?filter=line/a');
      const { x, y, width } = (await page.locator('.u-over').boundingBox())!;
      await page.mouse.move(x + width * 0.12, y + 20);
      await page.mouse.down();
      await page.mouse.move(x + width * 0.37, y + 20, { steps: 3 });
      await page.mouse.up();
      await sees(/^\d{4}-[\d :-]+ to [\d :-]+$/);
      await expectSameInOtherZone();

      await page.setViewportSize({ width: 390, height: 900 });
      await field('From').fill('2027-01-03 22:08:08');
      expect(await field('From').evaluate(one => one.scrollWidth - one.clientWidth)).toBe(0);
      await picture('narrow');

      await openPage('Asia/Kathmandu');
      await visit('archive?filter=line/%2B&from=5h');
      await button('Next').click();
      await sees('26 to 50');
      const exported = await exportedPayloads(page);
      await expectSameInOtherZone();
      await sees('26 to 50');
      expect(await exportedPayloads(page)).toEqual(exported);
    });

    it("gives a colleague in another time zone the same night of a device's timeline", async () => {
      await api().send('PUT /api/v1/archive', { filters: ['#', '$SYS/brokers/#'] });
      onTestFinished(async () => void (await api().send('PUT /api/v1/archive', { filters: ['#'] })));
      const searchLink = () => page.getByRole('link', { name: 'Search and export' }).getAttribute('href');
      await openPage('Asia/Kathmandu');
      await visit('client?id=left');
      await field('Period').selectOption('Last night');
      await eventually(async () => expect(await searchLink()).toContain('to='));
      const [address, link] = [page.url(), await searchLink()];
      await openPage('America/Phoenix');
      await page.goto(address);
      expect(await searchLink()).toBe(link);
      expect(link).toMatch(/from=[^&]*T12%3A15[^&]*Z/);
      expect(await field('Period').inputValue()).toMatch(/ 05:15 to .* 19:15$/);
      await picture('night');
    });

    it('keeps the labels of a time axis within the chart', async () => {
      await openPage();
      await page.addInitScript(`
        window.overhangs = [];
        const { fillText } = CanvasRenderingContext2D.prototype;
        CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
          if (this.textAlign === 'center') overhangs.push(x + this.measureText(text).width / 2 - this.canvas.width);
          fillText.call(this, text, x, y);
        }`);
      await send('tick', [['tick', '5']]);
      await eventually(async () => {
        const { items } = (await api().send('GET /api/v1/archive/messages?filter=tick')).body;
        const endMs = Math.floor(items[0].timestamp / 1000) * 1000 + 1000;
        expect(Date.now()).toBeGreaterThan(endMs);
        // The axis ends with a label, which is longest if it has fractions of a second.
        await visit(`archive?filter=tick&from=${endMs - 1000}&to=${endMs}`);
      });
      await eventually(async () => expect(await page.evaluate('overhangs.length')).toBeGreaterThan(0));
      await picture('labels');
      expect(Math.max(...(await page.evaluate<number[]>('overhangs')))).toBeLessThanOrEqual(0);
    });

    it('marks a will in the list and in the exports, and leaves it out of the chart', async () => {
      const will = { topic: 'pump', payload: '-99', qos: 1 } as const;
      const pump = await connect(brokers.at(-1), { version: 5, clientId: 'pump', will });
      for (const payload of ['0', '1']) await pump.publish('pump', payload, { qos: 1 });
      await sleep(3);
      pump.drop();
      await eventually(async () =>
        expect((await api().send('GET /api/v1/archive/messages?filter=pump')).body.items).toHaveLength(3),
      );
      await visit('archive?filter=pump');
      await sees('3 messages, with values from 0 to 1');
      await sees('The chart leaves out 1 last will');
      expect(await page.getByText(/ON and true|cannot be read/).count()).toBe(0);
      expect((await page.locator('td summary').allTextContents()).map(one => /last will/.test(one))).toEqual([
        true,
        false,
        false,
      ]);
      await picture('will');
      const textOf = async (name: string) =>
        Buffer.from((await downloadOf(button(name))).hex, 'hex').toString();
      const lines = (await textOf('Export NDJSON')).trimEnd().split('\n');
      for (const records of [csvRecords(await textOf('Export CSV')), lines.map(line => JSON.parse(line))])
        expect(records.map(({ kind }) => kind)).toEqual(['will', 'publish', 'publish']);
    });

    it('downloads the whole payload of the chosen message', async () => {
      const payloads = [randomBytes(300_000), randomBytes(300_000)];
      await send(
        'camera',
        payloads.map(payload => ['camera', payload]),
        nodeCount - 1,
      );
      await visit('archive?filter=camera&order=oldest');
      for (const [at, payload] of payloads.entries()) {
        await page.locator('td summary').nth(at).click();
        const download = page.locator('td details').nth(at).getByRole('button', { name: 'Download' });
        expect(await downloadOf(download)).toEqual({ name: 'camera.bin', hex: payload.toString('hex') });
      }
      await picture('download');
    });

    it('charts what firmware sends, counts the rest, shows the last value, and zooms', async () => {
      const payloads = [
        '{"id":7,"flow":61}\0',
        '{"id":8,"flow":97.5,"room":nan}',
        '{"flow":97,5}',
        '{"flow":-3.25}',
      ];
      const latin1 = Buffer.from('{"flow":53,"unit":"°C"}', 'latin1');
      await send(
        'boiler',
        [...payloads, latin1].map(payload => ['boiler', payload]),
      );
      await visit('archive?filter=boiler');
      await sees('5 messages, with values from -3.25 to 97.5');
      await sees('The chart leaves out 1 of them');
      await shows('.u-series:last-child .u-value', ['53']);
      await sees('{"flow":53,"unit":"\\xb0C"}');
      await sees('{"id":7,"flow":61}\\x00');
      await picture('firmware');

      await visit('archive?filter=line/a');
      const countOf = (isWanted: (entry: Entry) => boolean) =>
        ledger.filter(one => one.topic === 'line/a' && isWanted(one)).length;
      await sees(new RegExp(`^${countOf(() => true)} messages, with`));
      const { x, y, width } = (await page.locator('.u-over').boundingBox())!;
      await page.mouse.move(x + width * 0.12, y + 20);
      await page.mouse.down();
      await page.mouse.move(x + width * 0.37, y + 20, { steps: 3 });
      await picture('zoom');
      await page.mouse.up();
      const zoomed = countOf(({ ageHours }) => ageHours === 3);
      await sees(new RegExp(`^${zoomed} messages, with`));
      await eventually(async () => expect(await page.locator('.preview').count()).toBe(zoomed));
    });

    it('searches what was typed when a period is pressed, and again at a second press', async () => {
      await visit('archive?filter=line/%2B&clientId=left');
      await page.locator('.preview').first().waitFor();
      await field('Client id').fill('right');
      await sees('Press Search to apply these conditions');
      await picture('edited');
      const conditions = { Tenant: 'default', 'Topic filter': '', 'Client id': 'right', Order: 'newest' };
      for (let presses = 0; presses < 2; presses++) {
        await burst(0, 1);
        await button('Last day').click();
        await shows('.preview', payloadsFor(conditions).slice(0, PER_PAGE));
      }
      await page.getByRole('link', { name: 'line/a' }).first().click();
      await shows('.preview', payloadsFor({ ...conditions, 'Topic filter': 'line/a' }).slice(0, PER_PAGE));
    });

    it('charts the commonest number, keeps the chosen one, and says that ON is 1', async () => {
      const payloads = [
        'ON',
        '{"t":20,"h":50}',
        'OFF',
        ...[21, 22, 23, 24].map(t => `{"t":${t},"h":${t + 30}}`),
      ];
      const chart = (name: string) => page.getByRole('img', { name: `Archived values of ${name}` }).waitFor();
      await send(
        'room',
        payloads.map(payload => ['room', payload]),
      );
      for (const address of ['topics?topic=room', 'archive?filter=room']) {
        await visit(address);
        await chart('t');
        await field('Number').selectOption('.h');
        await page.getByText('Last hour').click();
        await page.reload();
        await chart('h');
      }
      const { x, y, width } = (await page.locator('.u-over').boundingBox())!;
      await page.mouse.move(x + width * 0.9, y + 20);
      await page.mouse.down();
      await page.mouse.move(x + width + 5, y + 20, { steps: 3 });
      await page.mouse.up();
      await page.waitForURL(/to=/);
      await chart('h');
      await field('Number').selectOption('.');
      await sees('ON and true are drawn as 1');
      await visit('archive?filter=room&number=.wind');
      await sees('These messages have no number wind, so the chart shows t');
      await picture('number');
    });

    it('offers all numbers of a payload, with the values of all nodes', async () => {
      const report = (kind: string, value: number) =>
        ['meter', JSON.stringify({ [kind]: Array(30).fill(value) })] as const;
      await send('meter', [report('power', 1), report('energy', 1)], 0);
      await send('meter', [report('energy', 900), report('power', 900)], 1);
      await visit('archive?filter=meter');
      for (const path of ['.power[29]', '.energy[29]']) {
        await field('Number').selectOption(path);
        await page.getByRole('img', { name: `Archived values of ${path.slice(1)}` }).waitFor();
        await sees('4 messages, with values from 1 to 900');
      }
      expect(await page.locator('[name="number"] option').count()).toBe(60);
    });

    it('says that # has not recorded a topic with $, and leaves payloads their width', async () => {
      await send('cloud', [['$aws/things/x', '1']]);
      await visit('archive?clientId=cloud&from=1h');
      await sees('a topic that begins with $ is recorded only if a filter names it');
      expect(await page.getByText('no gap').count()).toBe(0);
      await picture('dollar');
      await send('cloud', [[`long/${'level/'.repeat(12)}${'x'.repeat(120)}`, 'payload '.repeat(20)]]);
      await button('Search').click();
      expect((await page.locator('.preview').boundingBox())!.width).toBeGreaterThan(250);
      await picture('long-topic');
    });

    it('asks about doubtful filters, and counts what a lower limit deletes', async () => {
      await api().send('PUT /api/v1/archive?tenant=bulk', { filters: ['#'] });
      for (let sent = 0; sent < 26; sent++) {
        const body = { topic: 't', payloadBase64: randomBytes(1_000_000).toString('base64'), qos: 1 };
        expect(await api().status('POST /api/v1/publish?tenant=bulk', body)).toBe(200);
      }
      const present = async () =>
        (await api().send(`GET /api/v1/archive/count?tenant=bulk&beforeMs=${Date.now()}`)).body.messages;
      expect(await present()).toBe(26);
      await visit('archive?of=bulk&filter=none');
      await button('Settings').click();
      await field('Size on each node').fill('500');
      await button('Save').click();
      await sees('at least 16 MiB');
      await field('Topic filters').fill('home/a, home/b');
      await field('Size on each node').fill('20 MiB');
      // Only finished files count against the limit.
      await eventually(async () =>
        expect(
          (await api().send('GET /api/v1/archive/count?tenant=bulk&bytesMax=16777216')).body.messages,
        ).toBe(16),
      );
      const counting = new Promise<Route>(hold => page.route(/archive\?.*dryRun/, hold, { times: 1 }));
      await button('Save').click();
      // The warning about one size is no consent to another, which is typed during the count.
      const held = await counting;
      await field('Size on each node').fill('16 MiB');
      await held.continue();
      await sees('is one filter, although it looks like several');
      await button('Save anyway').click();
      await sees('Deletes 16 archived messages');
      await picture('lower');
      expect(await present()).toBe(26);
      await button('Save anyway').click();
      await sees('The recording is on');
      expect(await present()).toBe(10);
    });

    it('offers no deletion of the retained messages below $SYS', async () => {
      await visit('retained?filter=$SYS/%23');
      await page.locator('tbody tr').first().waitFor();
      expect(await page.getByRole('button', { name: 'Delete' }).count()).toBe(0);
    });

    it("shows a topic's stored messages while the recording is off", async () => {
      await api().send('PUT /api/v1/archive', { filters: [] });
      await visit('topics?topic=boiler');
      await sees('The archive does not record this topic');
      await sees('5 messages, with values');
      await picture('off');
    });

    it('names a stopped node and a deletion although the recording is off, and this node has no files', async () => {
      await api().send('PUT /api/v1/archive?tenant=edge', { filters: ['#'] });
      await new ApiClient(brokers.at(-1)).send('POST /api/v1/publish?tenant=edge', {
        topic: 't',
        payload: '1',
        qos: 1,
      });
      await api().send('PUT /api/v1/archive?tenant=edge', { filters: [] });
      if (nodeCount > 1) await brokers[2].stop();
      await visit('archive?of=edge');
      if (nodeCount > 1) await sees(/node c: a node has left/);
      await button('Delete old messages').click();
      await field('Before').fill('2999-01-01');
      await button('Count').click();
      await sees(
        `This deletes ${nodeCount > 1 ? 'an unknown number of messages' : '1 message'} from before 20`,
      );
      if (nodeCount > 1) await sees('The count lacks messages of node c');
      await picture('deletion');
      await button('Delete').click();
      await sees(nodeCount > 1 ? 'node c has not applied it yet' : 'Deleted 1 message');
      await sees('messages have expired, were deleted');
      await picture('deleted');
      await api().send('PUT /api/v1/archive?tenant=edge', { filters: ['#'] });
      await page.reload();
      await sees('messages have expired, were deleted');
    });
  },
);
