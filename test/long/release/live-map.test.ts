/**
 * Runs the files of docs/live-map.md as they are printed, apart from their ports, on three nodes behind a load balancer.
 * With `SHOALMQ_SCREENSHOTS=FOLDER`, the test saves docs/pictures/live-map.png there.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { SignJWT } from 'jose';
import { chromium, type Page } from 'playwright-core';
import { afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { freePort } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { QUIET } from '../../support/long/browser.js';
import { blocks } from '../../support/markdown.js';
import { findProgram, lacksProgram } from '../../support/requirements.js';

const PAGE = 'docs/live-map.md';
const KEY = 'f'.repeat(64);
const PICTURES = process.env.SHOALMQ_SCREENSHOTS;

const sign = (claims: object, expiry: string) =>
  new SignJWT({ ...claims })
    .setProtectedHeader({ alg: 'HS256' })
    .setExpirationTime(expiry)
    .sign(Buffer.from(KEY));

/** Passes each connection to the port that `choose` names. */
class Balancer {
  private readonly pairs = new Set<readonly [Socket, Socket]>();
  readonly server = createServer(client => {
    const pair = [client, createConnection(this.choose(), '127.0.0.1')] as const;
    this.pairs.add(pair);
    for (const socket of pair)
      socket
        .on('error', () => {})
        .on('close', () => this.pairs.delete(pair) && pair.map(one => one.destroy()));
    client.pipe(pair[1]).pipe(client);
  });
  private readonly choose: () => number;

  constructor(choose: () => number) {
    this.choose = choose;
  }

  async listen(): Promise<string> {
    await once(this.server.listen(0, '127.0.0.1'), 'listening');
    return String((this.server.address() as AddressInfo).port);
  }

  /** Makes the open connections silent without closing them, as the sleep of a laptop does. */
  silence(): void {
    for (const pair of this.pairs) for (const socket of pair) socket.unpipe().resume();
    this.pairs.clear();
  }
}

describe.skipIf(lacksProgram('chromium'))('the live map', { tags: 'smoke' }, () => {
  const hosts: ClusterHost[] = [];
  let serving: ClusterHost;
  const viewers = new Balancer(() => serving.broker.ports.ws);
  const vehicles = new Balancer(() => serving.broker.ports.tcp);
  const faults: string[] = [];
  let page: Page;
  let moves = 0;
  stopAfterAll(() => hosts);

  beforeAll(async () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoalmq-map-'));
    const write = (name: string, text: string) => writeFileSync(join(folder, name), text);
    const port = String(await freePort());
    symlinkSync(resolve('node_modules'), join(folder, 'node_modules'));
    write('jwt.key', `${KEY}\n`);
    write('shoalmq.yaml', blocks(PAGE, 'yaml')[0]!.replace('jwt.key', join(folder, 'jwt.key')));
    write('index.html', blocks(PAGE, 'html')[0]!.replace('8080', await viewers.listen()));
    const program = blocks(PAGE, 'js')[0]!.replace(':1883', `:${await vehicles.listen()}`);
    write('backend.mjs', program.replace('(8000', `(${port}`));
    // MQTT.js takes the shorter keep-alive from the CONNACK.
    const set = { 'threads.mqtt': 1, 'listeners.ws.limits.keepAliveSecondsMax': 2 };
    const env = { SHOALMQ_CONFIG: join(folder, 'shoalmq.yaml') };
    for (const name of 'abc') hosts.push(await ClusterHost.make(name, hosts[0], set, env, ['tcp', 'ws']));
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);
    serving = hosts[0]!;
    const backend = spawn(process.execPath, ['backend.mjs'], { cwd: folder, stdio: 'inherit' });
    const browser = await chromium.launch({ executablePath: findProgram('chromium'), args: QUIET });
    page = await browser.newPage({ viewport: { width: 900, height: 510 } });
    page.on('pageerror', error => faults.push(error.message));
    await eventually(() => page.goto(`http://127.0.0.1:${port}`));
    return async () => {
      backend.kill();
      await browser.close();
      for (const { server } of [viewers, vehicles]) server.close();
      rmSync(folder, { recursive: true });
    };
  });
  afterEach(async () => {
    await page.unrouteAll();
    expect(faults).toEqual([]);
  });

  async function retain(vehicle: string, payload: string): Promise<void> {
    const password = await sign({ sub: 'test' }, '1h');
    const client = await connect(serving.broker, { version: 5, username: 'test', password });
    expect(await client.publish(`vehicles/${vehicle}`, payload, { qos: 1, retain: true })).toBeLessThan(0x80);
    await client.disconnect();
  }

  const move = () => retain('probe', JSON.stringify({ x: ++moves, y: 15 }));

  /** Waits until the page shows the 200 vehicles of the backend, the probe at its last position, and `more`. */
  const expectTrueMap = (more = 0) =>
    eventually(async () =>
      expect(
        await page.evaluate(`[
          document.getElementById('state').textContent,
          document.querySelectorAll('circle').length,
          document.getElementById('vehicles/probe')?.getAttribute('cx'),
        ]`),
      ).toEqual(['Live', 201 + more, String(moves)]),
    );

  /** Answers the page's requests for tokens, and returns the list of those that it has got. */
  async function issueTokens(expiry: string, seconds: number): Promise<string[]> {
    const tokens: string[] = [];
    await page.route('**/token', async route => {
      tokens.push(await sign({ sub: 'viewer' }, expiry));
      await route.fulfill({ json: { token: tokens.at(-1), seconds } });
    });
    await page.reload();
    return tokens;
  }

  it('shows all vehicles, follows them, and removes a deleted one', async () => {
    await retain('scrapped', '{"x":1,"y":1}');
    await move();
    await expectTrueMap(1);
    await retain('scrapped', '');
    await move();
    await expectTrueMap();
    if (PICTURES !== undefined) await page.screenshot({ path: join(PICTURES, 'live-map.png') });
  });

  it('renews its token before the broker asks for that', async () => {
    const tokens = await issueTokens('1h', 1);
    await eventually(async () => expect(tokens.length).toBeGreaterThan(2));
    await page.unrouteAll();
    await move();
    await expectTrueMap();
  });

  it('returns after a sleep in which its connection has died and a vehicle was deleted', async () => {
    // The page gets a long token, so that only the keep-alive can end its connection.
    await page.reload();
    await retain('scrapped', '{"x":1,"y":1}');
    await expectTrueMap(1);
    const devTools = await page.context().newCDPSession(page);
    await devTools.send('Debugger.enable');
    await Promise.all([
      new Promise(paused => devTools.once('Debugger.paused', paused)),
      devTools.send('Debugger.pause'),
    ]);
    viewers.silence();
    await retain('scrapped', '');
    await move();
    await devTools.detach();
    await expectTrueMap();
  });

  it('gets over an expired token, for which the refusals have a remedy', async () => {
    await issueTokens('-1s', 600);
    await eventually(async () =>
      expect((await new ApiClient(serving.broker).run('refusals')).stdout).toMatch(
        /the token has expired\)\n +Let the client fetch a new token/,
      ),
    );
    await page.unrouteAll();
    await expectTrueMap();
  });

  it('returns after each restart of a node', async () => {
    for (const [at, host] of hosts.entries()) {
      serving = hosts[(at + 1) % hosts.length]!;
      await host.broker.stop();
      await move();
      await host.broker.launch();
      await expectTrueMap();
      await expectWhole(hosts);
      await expectReplicated(hosts);
    }
  });
});
