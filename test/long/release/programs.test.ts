/** Runs the programs of docs/recipes.md as they are printed, apart from their ports, and kills them where it hurts. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { chromium } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBroker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { blocks } from '../../support/markdown.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const PAGE = 'docs/recipes.md';
const broker = useBroker({ transports: ['tcp', 'ws'], set: { 'threads.mqtt': 1, 'admin.port': 0 } });
const api = new ApiClient(broker);
let folder: string;

beforeAll(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-programs-'));
  symlinkSync(resolve('node_modules'), join(folder, 'node_modules'));
});
afterAll(() => rmSync(folder, { recursive: true }));

function programSuite(language: string, program: string, ...args: string[]): void {
  const [device, backend, worker] = blocks(PAGE, language).filter(block => block.startsWith('import'));

  function start(source: string) {
    const child = spawn(program, [...args, source.replace('1883', String(broker.ports.tcp))], {
      cwd: folder,
    });
    const ended = once(child, 'close');
    const kill = async () => {
      child.kill('SIGKILL');
      await ended;
    };
    const running = { output: '', ended, kill };
    for (const stream of [child.stdout, child.stderr]) stream.on('data', text => (running.output += text));
    onTestFinished(kill);
    return running;
  }

  it('the device returns when it is sent away, and is online until it dies', async () => {
    await api.send('DELETE /api/v1/retained?filter=%23');
    const watcher = await connect(broker, { version: 5 });
    await watcher.subscribe('devices/+/state');
    const running = start(device);
    await watcher.receive({ payload: 'online' });
    await api.send('POST /api/v1/clients/sensor-17/kick', { serverReference: '127.0.0.1' });
    await watcher.receive({ payload: 'offline' });
    await watcher.receive({ payload: 'online' });
    await running.kill();
    await watcher.receive({ payload: 'offline' });
    await watcher.subscribe('devices/#');
    await watcher.receive({ payload: 'offline', retain: true });
  });

  it('the backend gets the message that it failed to save, and the one that came while it was away', async () => {
    const log = join(folder, 'readings.log');
    onTestFinished(async () => {
      rmSync(log, { recursive: true });
      await api.send('DELETE /api/v1/clients/backend/session');
    });
    mkdirSync(log);
    const failing = start(backend);
    await eventually(async () =>
      expect(
        (await api.send('GET /api/v1/subscriptions?clientId=backend')).body.items,
        failing.output,
      ).toHaveLength(1),
    );
    const sensor = await connect(broker, { version: 5 });
    await sensor.publish('devices/1/celsius', 'unsaved', { qos: 1 });
    await failing.ended;
    await sensor.publish('devices/1/celsius', 'away', { qos: 1 });
    rmdirSync(log);
    start(backend);
    await eventually(async () => expect(readFileSync(log, 'utf8')).toBe('unsaved\naway\n'));
  });

  it('a second worker finishes the job of one that dies', async () => {
    await api.run('queues', 'set', 'crew', 'jobs/#', '--inflight', '1');
    await (await connect(broker, { version: 5 })).publish('jobs/resize', 'photo', { qos: 1 });
    const first = start(worker);
    await eventually(async () => expect(first.output).toBe('working on photo\n'));
    await first.kill();
    const second = start(worker);
    await eventually(async () => expect(second.output).toBe('working on photo\n'));
    await eventually(async () =>
      expect((await api.send('GET /api/v1/queues/crew')).body.depth.messages).toBe(0),
    );
    await api.send('DELETE /api/v1/queues/crew');
  });
}

describe('in JavaScript', () => programSuite('js', process.execPath, '--input-type=module', '-e'));

describe.skipIf(lacksProgram('python3'))('in Python', () => {
  beforeAll(() => {
    execFileSync('python3', ['-m', 'venv', 'venv'], { cwd: folder });
    execFileSync('venv/bin/pip', ['install', '--quiet', 'paho-mqtt==2.2.0'], { cwd: folder });
  });
  programSuite('python', 'venv/bin/python', '-c');
});

it.skipIf(lacksProgram('chromium', 'python3'))('the page shows a message in a browser', async () => {
  writeFileSync(
    join(folder, 'index.html'),
    blocks(PAGE, 'html')[0]!.replace('8080', String(broker.ports.ws)),
  );
  const server = spawn('python3', ['-u', '-m', 'http.server', '--bind', '127.0.0.1', '0'], { cwd: folder });
  onTestFinished(() => void server.kill());
  const [greeting] = await once(createInterface(server.stdout), 'line');
  await (await connect(broker, { version: 5 })).publish('devices/lamp', 'on', { qos: 1, retain: true });
  const browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
  onTestFinished(() => browser.close());
  const page = await browser.newPage();
  await page.goto(/http:\/\/[\d.:]+/.exec(greeting)![0]);
  await page.getByText('devices/lamp on').waitFor({ timeout: DEADLINE_MS });
});
