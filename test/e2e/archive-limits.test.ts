/** Lower limits delete archived messages only after they were counted, however they reach the node. */
import { randomBytes } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';

const MIB = 2 ** 20;
const MESSAGES = 60;

it('the API, apply, a reload and a restart keep the messages beyond a lower limit until that is confirmed', async () => {
  const broker = new FileBroker();
  const fileWith = (mib: number) => ({ archive: { filters: ['#'], bytesMax: mib * MIB } });
  await broker.write({}).start();
  const { api } = broker;
  const present = async () => (await api.send('GET /api/v1/archive/count')).body.messages;
  const lostTo = async (mib: number) =>
    (await api.send(`GET /api/v1/archive/count?bytesMax=${mib * MIB}`)).body.messages;
  const { version } = (await api.send('PUT /api/v1/archive', { filters: ['#'] })).body;
  for (let sent = 1; sent <= MESSAGES; sent++) {
    await api.send('POST /api/v1/publish', {
      topic: 't',
      payloadBase64: randomBytes(1e6).toString('base64'),
    });
    if (sent % 20 === 0) await eventually(async () => expect(await present()).toBe(sent));
  }
  await api.send('PUT /api/v1/archive', { filters: [] });
  const folder = join(broker.settings()['node.dataDir'], 'archive/default');
  await eventually(() => expect(readdirSync(folder).filter(name => name.endsWith('.log'))).toEqual([]));

  let left = MESSAGES;
  let lost = await lostTo(56);
  expect(lost).toBeGreaterThan(0);
  const lower = { bytesMax: 56 * MIB };
  expect(await api.send('PUT /api/v1/archive', lower)).toMatchObject({
    status: 409,
    body: { error: expect.stringContaining(`Deletes ${lost} archived messages`) },
  });
  expect((await api.send('PUT /api/v1/archive', lower, { 'if-match': `"${version}"` })).status).toBe(412);
  expect([await api.status('PUT /api/v1/archive', { keepDays: 1 }), await present()]).toEqual([200, left]);
  await api.send('PUT /api/v1/archive', { ...lower, force: true });
  expect(await present()).toBe((left -= lost));

  lost = await lostTo(44);
  const setup = broker.file('setup.yaml', JSON.stringify(fileWith(44)));
  expect((await api.run('apply', setup, '--prune', '--yes')).code).toBe(0);
  expect([lost > 0, await present()]).toEqual([true, (left -= lost)]);

  lost = await lostTo(20);
  broker.write({ archive: { bytesMax: 20 * MIB } });
  await api.run('reload');
  expect(await api.run('apply', broker.file('empty.yaml', '{}'), '--prune')).toMatchObject({
    code: 1,
    stdout: expect.stringContaining(`${lost} archived messages`),
  });
  broker.write(fileWith(20));
  const refused = { code: 1, stdout: expect.stringContaining(`would delete   ${lost} messages`) };
  expect(await api.run('reload')).toMatchObject(refused);
  await broker.restart();
  await eventually(async () =>
    expect((await broker.api.run('status')).stdout).toContain('keeps its earlier limits'),
  );
  expect(await broker.api.run('reload')).toMatchObject(refused);
  expect(await present()).toBe(left);
  expect(await broker.api.run('reload', '--force')).toMatchObject({
    code: 0,
    stdout: `deleted        ${lost} messages in the archive of tenant "default"\n`,
  });
  expect([lost > 0, await present()]).toEqual([true, left - lost]);
  expect((await broker.api.run('reload')).code).toBe(0);
});
