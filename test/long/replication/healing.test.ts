/** An operator replaces a disk with one that is too small for the backlog, and then enlarges it. */
import { execFileSync } from 'node:child_process';
import { statfsSync } from 'node:fs';
import { chromium } from 'playwright-core';
import { describe, expect, it, onTestFinished } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { get } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { type ClusterHost, expectReplicated, useCluster } from '../../support/e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { findProgram, lacks, lacksProgram } from '../../support/requirements.js';

const MESSAGES = 400;
const PAYLOAD_BYTES = 60_000;
const NO_ROOM = /apply-0@c is behind in range \w+, and its disk lacks [\d.]+ MiB for a copy\./;

const lacksRoot = () => lacks(process.getuid?.() === 0 ? undefined : 'only root can mount a small disk');

describe.skipIf(lacksRoot() || lacksProgram('chromium'))('a node without room for a copy', () => {
  const hosts = useCluster({ 'threads.apply': 1 });

  it('says so everywhere, keeps its disk free, and catches up once it has room', async () => {
    const [a, , c] = hosts as [ClusterHost, ClusterHost, ClusterHost];
    const session = { version: 4, clientId: 'backend', clean: false } as const;
    const away = await connect(a.broker, session);
    await away.subscribe('readings', { qos: 1 });
    await away.disconnect();
    const device = await connect(a.broker, { version: 5 });
    for (let at = 0; at < MESSAGES; at++)
      await device.publish('readings', `${at}`.padEnd(PAYLOAD_BYTES), { qos: 1 });
    await eventually(async () => {
      const { ranges } = await a.ask<RangesReport>('GET', '/kv/ranges');
      expect(Math.max(...ranges.map(({ bytes }) => bytes))).toBeGreaterThan(0.9 * MESSAGES * PAYLOAD_BYTES);
    });
    const browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    onTestFinished(() => browser.close());
    const page = await browser.newPage();
    page.setDefaultTimeout(DEADLINE_MS);
    await page.goto(/http\S+#login=\S+/.exec((await a.run('dashboard')).stdout)![0]);
    await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Cluster' }).click();

    await c.broker.stop();
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=24m,mode=700', 'tmpfs', c.dataDir]);
    onTestFinished(async () => {
      await c.broker.stop();
      execFileSync('umount', ['-l', c.dataDir]);
    });
    const ready = c.broker.launch();
    await page.getByText(new RegExp(`^${NO_ROOM.source}$`)).waitFor();
    await eventually(async () => {
      const alarm = (await a.findings()).find(({ name }) => name === 'copies');
      expect(alarm).toMatchObject({ node: 'c', severity: 'wrong', what: expect.stringMatching(NO_ROOM) });
    });
    const [ranges, status, drain] = await Promise.all([
      a.kv('ranges'),
      a.run('status'),
      a.node('drain', 'b'),
    ]);
    for (const text of [ranges.stdout, status.stdout, drain.stderr])
      expect(text.replaceAll(/\s+/g, ' ')).toMatch(NO_ROOM);
    expect(status.stdout).not.toContain('no majority');
    expect((await get(c.broker.metricsPort, '/metrics')).body).toMatch(
      /^shoalmq_kv_lag_left_bytes\{.*step="no-room"/m,
    );
    const { bavail, blocks } = statfsSync(c.dataDir);
    expect(bavail / blocks).toBeGreaterThan(0.8);

    execFileSync('mount', ['-o', 'remount,size=128m', c.dataDir]);
    await ready;
    await expectReplicated(hosts);
    const texts = await (await connect(c.broker, session)).receiveTexts(MESSAGES);
    expect(texts.map(Number)).toEqual([...Array(MESSAGES).keys()]);
  });
});
