/**
 * A new user follows the first steps of the Overview in Chromium, and runs the lines that the page shows. Only
 * ports are replaced. With `SHOALMQ_SCREENSHOTS=FOLDER` the pages are saved there as pictures.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { chromium } from 'playwright-core';
import { expect, it, onTestFinished } from 'vitest';
import { freePort } from '../../support/e2e/broker.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { QUIET, savePictures } from '../../support/long/browser.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const PORT_KEYS = ['admin', 'metrics', 'listeners.tcp', 'listeners.ws', 'listeners.tls'];

/** Runs commands in a new folder, and ends them with the test. */
class Terminal {
  readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-steps-'));
  private readonly children: ChildProcess[] = [];

  constructor() {
    onTestFinished(() => {
      for (const child of this.children) child.kill('SIGKILL');
      rmSync(this.folder, { recursive: true, force: true, maxRetries: 5 });
    });
  }

  start(command: string): ChildProcess {
    const line = command.replace('npx shoalmq', `"${process.execPath}" "${resolve('dist/cli.js')}"`);
    this.children.push(spawn('sh', ['-c', `exec ${line} 2>&1`], { cwd: this.folder }));
    return this.children.at(-1)!;
  }

  async run(command: string): Promise<string> {
    const child = this.start(command);
    const [chunks, [code]] = await Promise.all([child.stdout!.toArray(), once(child, 'close')]);
    expect(code, chunks.join('')).toBe(0);
    return chunks.join('');
  }
}

it.skipIf(lacksProgram('chromium', 'openssl', 'mosquitto_sub'))(
  'the first steps set a broker up',
  async () => {
    const terminal = new Terminal();
    const ports: number[] = [];
    for (const _ of PORT_KEYS) ports.push(await freePort());
    const browser = await chromium.launch({ executablePath: findProgram('chromium')!, args: QUIET });
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
    page.setDefaultTimeout(DEADLINE_MS);
    const steps = page.getByRole('region', { name: 'First steps' });
    const dialog = page.getByRole('dialog');
    const press = (name: string, within = page.locator('main')) =>
      within.getByRole('button', { name, exact: true }).click();
    let pictures = 0;
    const linesAfter = async (done: number) => {
      await steps.getByText(`${done} of 5 done`).waitFor();
      await savePictures(page, `steps-${++pictures}-${done}`);
      return steps.locator('[open] pre').allTextContents();
    };
    const startBroker = async (command: string) => {
      const child = terminal.start(
        command + PORT_KEYS.map((key, at) => ` --set ${key}.port=${ports[at]}`).join(''),
      );
      await eventually(async () =>
        expect((await fetch(`http://127.0.0.1:${ports[1]}/readyz`)).ok).toBe(true),
      );
      await page.goto(/http\S+#login=\S+/.exec(await terminal.run('npx shoalmq dashboard'))![0]);
      return child;
    };

    const broker = await startBroker('npx shoalmq start');
    await linesAfter(0);
    await steps.getByRole('link', { name: 'Users' }).click();
    await press('Add user');
    await dialog.getByLabel('Name').fill('ann');
    await dialog.getByLabel('Password').fill('secret');
    await press('Add user', dialog);
    await dialog.waitFor({ state: 'detached' });
    await page.goBack();
    await page.locator('.toast p').waitFor({ state: 'detached' });
    await linesAfter(1);
    await page.getByText('Start each node with auth.requireLogins').waitFor();
    await terminal.run(`mosquitto_sub -p ${ports[2]} -c -i trial -q 1 -t demo -E`);
    await press('Add this rule');
    await steps.getByText('trial').waitFor();
    await press('Add this rule anyway');
    await linesAfter(2);
    await terminal.run('npx shoalmq acl delete --all-tenants --yes');
    await steps.getByText('No rule gives a device topics of its own').waitFor();
    await linesAfter(1);
    await press('Add this rule');
    await linesAfter(2);
    await terminal.run('npx shoalmq acl unmatched allow --all-tenants');
    await linesAfter(1);
    expect(await steps.getByRole('button', { name: 'Add this rule' }).count()).toBe(0);
    await press('Deny all other topics');
    await press('Deny all other topics anyway');
    expect(String(await linesAfter(2))).not.toContain('openssl');

    await steps.getByLabel('Name or address').fill('mqtts://localhost:8883');
    await press('Use this name');
    await steps.getByRole('alert').waitFor();
    await steps.getByLabel('Name or address').fill('localhost ');
    await press('Use this name');
    const [certificate, file, start] = await linesAfter(2);
    await terminal.run(`sh -ec '${certificate}'`);
    writeFileSync(join(terminal.folder, 'shoalmq.yaml'), file);
    broker.kill();
    await once(broker, 'exit');
    const exposed = await startBroker(`${start} --set listeners.ws.host=0.0.0.0`);
    await steps.getByText('take passwords from other machines without TLS: ws.').waitFor();
    await linesAfter(2);
    exposed.kill();
    await once(exposed, 'exit');
    await startBroker(start);

    await press('Hide first steps');
    await page.getByText(`-p ${ports[4]} --cafile ca.pem -u USER`).waitFor();
    await press('First steps');
    const [subscribe] = await linesAfter(3);
    expect(subscribe).toContain(`-h localhost -p ${ports[4]} --cafile`);
    const device = subscribe.replaceAll('USER', 'ann').replace('PASSWORD', 'secret');
    // With -E, the command ends when its subscription is acknowledged.
    expect(await terminal.run(`${device} -E`)).toBe('');
    for (const topic of ['devices/bob/#', 'demo/#'])
      expect(await terminal.run(`${device.replace('devices/ann/#', topic)} -E`)).toContain('denied');
    await expect(terminal.run(`mosquitto_sub -p ${ports[2]} -t devices/ann/x -E`)).rejects.toThrow(
      'not authorised',
    );
    terminal.start(device);
    const [backup] = await linesAfter(4);
    await terminal.run(backup);
    expect(await linesAfter(5)).toEqual([]);
  },
);
