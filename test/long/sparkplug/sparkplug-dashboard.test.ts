/** An operator reads Sparkplug metrics in Chromium. With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there. */
import { join } from 'node:path';
import { chromium } from 'playwright-core';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBroker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { DEADLINE_MS } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';
import { encode, encodeFields, Long } from '../../support/unit/common/sparkplug/payloads.js';

const MARKUP = '<img src=x onerror=alert(1)>';
const DBIRTH = 'spBv1.0/plant/DBIRTH/press/pump';
const DDATA = 'spBv1.0/plant/DDATA/press/pump';

describe.skipIf(lacksProgram('chromium'))('the dashboard', () => {
  const broker = useBroker({ set: { 'admin.port': 0, 'features.sparkplugAware': true } });

  it('shows Sparkplug as metrics once it is asked to, with the names of an earlier birth', async () => {
    const browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1360, height: 1000 } });
    const faults: string[] = [];
    page.setDefaultTimeout(DEADLINE_MS);
    page.on('pageerror', error => faults.push(error.message));
    page.on('dialog', dialog => faults.push(`a script ran: ${dialog.message()}`));
    const api = new ApiClient(broker);
    const visit = (name: string, params) => page.goto(`${api.url}/#/${name}?${new URLSearchParams(params)}`);
    const sees = (text: string | RegExp) => page.getByText(text).first().waitFor();
    const row = (name: string | RegExp) =>
      page.getByRole('figure', { name: 'Metrics' }).getByRole('row', { name }).waitFor();
    const picture = async (name: string) => {
      const folder = process.env.SHOALMQ_SCREENSHOTS;
      if (folder !== undefined) await page.screenshot({ path: join(folder, `sparkplug-${name}.png`) });
    };
    const edge = await connect(broker, { clientId: 'press' });
    const metrics = [
      { name: 'Oil/Celsius', alias: 1, type: 'Int16', value: 0 },
      { name: MARKUP, alias: 2, type: 'UInt64', value: Long.MAX_UNSIGNED_VALUE },
    ];
    await edge.publish(DBIRTH, encode({ seq: 1, metrics }), { qos: 1 });
    let seq = 1;
    const timer = setInterval(() => {
      const oil = { alias: 1, timestamp: Date.now(), intValue: -(seq % 20) - 1 };
      edge.post(DDATA, encodeFields({ seq: ++seq % 256, metrics: [oil, { alias: 9, booleanValue: true }] }));
    }, 200);
    onTestFinished(() => clearInterval(timer));

    await page.goto(/http\S+#login=\S+/.exec((await api.run('dashboard')).stdout)![0]);
    await page.getByRole('navigation', { name: 'Pages' }).waitFor();
    await visit('topics', { topic: DDATA });
    await sees('binary');
    await page.getByRole('button', { name: 'Decode Sparkplug' }).click();
    await row(/Oil\/Celsius -\d+ Int16/);
    await row(/alias 9 true/);
    await sees(/^from -\d+ to -\d+\./);
    await sees(/Last values \(\d{2,}\)/);
    await picture('topics');

    await visit('topics', { topic: `$sparkplug/certificates/${DBIRTH}` });
    await row(`${MARKUP} 18446744073709551615 UInt64`);
    await page.locator('.tree').getByText('certificates').waitFor();
    await picture('certificate');

    await visit('trace', { by: 'clientId', text: 'press' });
    await sees(/Oil\/Celsius = -\d+, alias 9 = true/);
    await page.getByRole('button', { name: 'Pause' }).click();
    await page.locator('summary').first().click();
    await sees(/Oil\/Celsius = -\d+ \(Int16\)/);
    await picture('trace');
    expect(faults).toEqual([]);
  });
});
