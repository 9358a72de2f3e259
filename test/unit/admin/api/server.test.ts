import { once } from 'node:events';
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { findAdmin, requestAdmin, streamAdmin } from '../../../../src/admin/api/io/client.js';
import type { HttpListener } from '../../../../src/admin/api/io/http.js';
import { STREAM_HEARTBEAT_MS } from '../../../../src/admin/api/io/server.js';
import {
  announcedUrl,
  announceUrl,
  readToken,
  renewToken,
  tokenFile,
} from '../../../../src/admin/api/io/token.js';
import { loadConfig } from '../../../../src/broker/config/config.js';
import { freePort } from '../../../support/e2e/broker.js';
import { DEADLINE_MS, eventually } from '../../../support/e2e/deadline.js';
import { IS_POSIX } from '../../../support/requirements.js';
import { type Handler, serveHandlers } from '../../../support/unit/admin/api/calls.js';

const TOKEN = 'a'.repeat(43);
const bodies: unknown[] = [];
const routes = new Map<string, Handler>([
  ['GET /thing', () => ({ status: 200, body: { thing: 1 } })],
  [
    'POST /thing',
    (body: unknown) => {
      bodies.push(body);
      return { status: 200, body: { done: true } };
    },
  ],
  ['DELETE /thing', () => ({ status: 204 })],
  ['GET /file', () => ({ status: 200, contentType: 'text/html', bytes: new TextEncoder().encode('<p>') })],
  ['GET /stream', (_, { signal }) => ({ status: 200, items: itemsUntil(signal) })],
  ['GET /fails', () => Promise.reject(new Error('it failed'))],
]);

let streamsEnded = 0;
async function* itemsUntil(signal: AbortSignal) {
  yield* [{ line: 'a\nb' }, { line: 'c' }];
  await once(signal, 'abort');
  streamsEnded++;
}

let server: HttpListener;
beforeAll(async () => {
  server = await serveHandlers(routes, TOKEN);
});
afterAll(() => server.close());
beforeEach(() => {
  bodies.length = 0;
});

it('refuses a deeply nested body before it parses it', async () => {
  const headers = { host: 'localhost', authorization: `Bearer ${TOKEN}` };
  const { status, body } = await ask({ method: 'POST', headers, body: '['.repeat(1000) });
  expect([status, body]).toEqual([400, expect.stringContaining('nested more than')]);
});

interface Asked {
  readonly method?: string;
  readonly path?: string;
  readonly headers?: Record<string, string>;
  readonly body?: string;
}

/** Sends just these headers, the Host header as well. */
function ask({
  method = 'GET',
  path = '/thing',
  headers,
  body,
}: Asked): Promise<{ status: number; body: string }> {
  const { port } = server;
  return new Promise((resolve, reject) => {
    const sent = request(
      {
        host: '127.0.0.1',
        port,
        method,
        path,
        agent: false,
        setHost: false,
        headers: { Host: `127.0.0.1:${port}`, Authorization: `Bearer ${TOKEN}`, ...headers },
      },
      response => {
        let text = '';
        response.setEncoding('utf8').on('data', part => {
          text += part;
        });
        response.on('end', () => resolve({ status: response.statusCode!, body: text }));
      },
    );
    sent.on('error', reject);
    sent.end(body);
  });
}

describe('a request', () => {
  it('is answered with JSON', async () => {
    expect(await ask({})).toEqual({ status: 200, body: '{"thing":1}\n' });
    expect(await ask({ path: '/thing?x=1' })).toMatchObject({ status: 200 });
  });

  it.each([
    '',
    'Bearer',
    'Bearer wrong',
    `Bearer ${TOKEN}x`,
    `Bearer ${TOKEN.slice(1)}`,
    `Basic ${TOKEN}`,
    TOKEN,
  ])('with the authorization %j is refused before anything else', async Authorization => {
    const { status, body } = await ask({ path: '/nowhere', headers: { Authorization } });
    expect([status, JSON.parse(body)]).toEqual([401, { error: expect.stringContaining('token') }]);
  });

  it.each([
    'evil.example',
    'evil.example:9465',
    '127.0.0.1.evil.example',
    'localhost.evil',
    'evil.broker.example',
    '[evil]',
    '',
  ])('for the host %j is refused, whatever it brings', async Host => {
    expect([421, 400]).toContain((await ask({ headers: { Host } })).status);
  });

  it.each(['localhost', 'LOCALHOST:1', '127.0.0.1', '[::1]:9465', '10.0.0.1:80', 'broker.EXAMPLE:443'])(
    'for the host %j is answered',
    async Host => {
      expect(await ask({ headers: { Host } })).toMatchObject({ status: 200 });
    },
  );

  it('for an unknown path or method is told where the routes are listed', async () => {
    expect(await ask({ path: '/nowhere' })).toEqual({
      status: 404,
      body: '{"error":"no such route; GET /api/v1/openapi.json lists all routes"}\n',
    });
    expect(await ask({ method: 'PUT' })).toEqual({
      status: 405,
      body: '{"error":"/thing takes GET, POST, DELETE"}\n',
    });
  });

  it('whose route throws gets an error, and the server keeps running', async () => {
    expect(await ask({ path: '/fails' })).toEqual({
      status: 500,
      body: expect.stringContaining('failed unexpectedly'),
    });
    expect(await ask({})).toMatchObject({ status: 200 });
  });
});

describe('a reply', () => {
  const port = () => ({ url: `http://127.0.0.1:${server.port}`, token: TOKEN });

  it('may be empty or a file', async () => {
    expect(await requestAdmin(port(), 'DELETE', '/thing')).toBeUndefined();
    expect(await ask({ path: '/file' })).toEqual({ status: 200, body: '<p>' });
  });

  it('may be a stream, which ends when the caller leaves', async () => {
    const items = [];
    for await (const item of streamAdmin(port(), 'GET', '/stream')) if (items.push(item) === 2) break;
    expect(items).toEqual([{ line: 'a\nb' }, { line: 'c' }]);
    await expect.poll(() => streamsEnded, { timeout: DEADLINE_MS }).toBe(1);
  });

  it('that is a stream tells a proxy not to buffer it, and has empty lines while it is quiet', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    onTestFinished(() => void vi.useRealTimers());
    const headers = { Authorization: `Bearer ${TOKEN}` };
    const [response] = await once(
      request(`${port().url}/stream`, { headers, agent: false }).end(),
      'response',
    );
    expect(response.headers['x-accel-buffering']).toBe('no');
    let text = '';
    response.on('data', (part: Buffer) => (text += part));
    await eventually(() => expect(text).toMatch(/"c"}\n$/));
    vi.advanceTimersByTime(2 * STREAM_HEARTBEAT_MS);
    await eventually(() => expect(text).toMatch(/"c"}\n\n\n$/));
    response.destroy();
    await eventually(() => expect(vi.getTimerCount()).toBe(0));
  });
});

describe('a body', () => {
  it('reaches its route as parsed JSON', async () => {
    await ask({ method: 'POST', body: '{"name":"b"}' });
    await ask({ method: 'POST' });
    expect(bodies).toEqual([{ name: 'b' }, {}]);
  });

  it('is refused if it is not JSON or is too long', async () => {
    expect(await ask({ method: 'POST', body: '{' })).toMatchObject({ status: 400 });
    const body = JSON.stringify('x'.repeat(140_000));
    expect(await ask({ method: 'POST', body })).toMatchObject({ status: 413 });
    expect(await ask({ method: 'POST', body: 'x'.repeat(3_000_000) }).catch(() => 'cut off')).toBeDefined();
    expect(bodies).toEqual([]);
    expect(await ask({})).toMatchObject({ status: 200 });
  });
});

describe('the token', () => {
  let directory: string;
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'shoalmq-admin-'));
    return () => rmSync(directory, { recursive: true });
  });

  it('is new at each start, and for this user alone', () => {
    const token = renewToken(directory);
    expect(token).toMatch(/^[\w-]{43}$/);
    chmodSync(tokenFile(directory), 0o644);
    const next = renewToken(directory);
    expect(next).not.toBe(token);
    expect(readToken(tokenFile(directory))).toBe(next);
    if (IS_POSIX) expect(statSync(tokenFile(directory)).mode & 0o777).toBe(0o600);
    expect(readdirSync(directory)).toEqual(['admin.token']);
  });

  it.each(['', 'short', 'two words that are long enough to be a token'])('%j is none', content => {
    writeFileSync(tokenFile(directory), content);
    expect(() => readToken(tokenFile(directory))).toThrow(
      expect.objectContaining({ code: 'SHOAL_ADMIN_TOKEN' }),
    );
  });

  it('leads the commands to the node while it runs', async () => {
    const config = loadConfig({ set: [`node.dataDir=${directory}`], env: {} });
    const nobody = expect.objectContaining({ code: 'SHOAL_ADMIN_UNREACHABLE' });
    expect(() => findAdmin(config, {})).toThrow(nobody);
    const announced = announceUrl(directory, `http://127.0.0.1:${server.port}`);
    expect(() => findAdmin(config, {})).toThrow(nobody);
    writeFileSync(tokenFile(directory), `${TOKEN}\n`);
    const port = findAdmin(config, {});
    expect(await requestAdmin(port, 'GET', '/thing')).toEqual({ thing: 1 });
    expect(await requestAdmin(port, 'POST', '/thing', { id: 1 })).toEqual({ done: true });
    await announced.close();
    expect([announcedUrl(directory), existsSync(join(directory, 'admin.url'))]).toEqual([undefined, false]);
    expect(findAdmin(config, { url: port.url, tokenFile: tokenFile(directory) })).toEqual(port);
    expect(readFileSync(tokenFile(directory), 'utf8')).toContain(readToken(tokenFile(directory)));
  });

  it('that is wrong, a node that refuses, and one that is not there are told apart', async () => {
    const url = `http://127.0.0.1:${server.port}`;
    const refused = (words: string) => ({
      code: 'SHOAL_ADMIN_REFUSED',
      message: expect.stringContaining(words),
    });
    await expect(requestAdmin({ url, token: 'wrong' }, 'GET', '/thing')).rejects.toMatchObject(
      refused('token'),
    );
    await expect(requestAdmin({ url, token: TOKEN }, 'GET', '/x')).rejects.toMatchObject(
      refused('no such route'),
    );
    await expect(requestAdmin({ url, token: TOKEN }, 'GET', '/fails')).rejects.toMatchObject(
      refused('status 500'),
    );
    for (const [url, reason] of [
      [`http://127.0.0.1:${await freePort()}`, 'ECONNREFUSED'],
      ['127.0.0.1', 'ERR_INVALID_URL'],
      [`localhost:${server.port}`, 'ERR_INVALID_URL'],
      [`ftp://127.0.0.1:${server.port}`, 'ERR_INVALID_PROTOCOL'],
    ])
      await expect(requestAdmin({ url, token: TOKEN }, 'GET', '/thing')).rejects.toMatchObject({
        code: 'SHOAL_ADMIN_UNREACHABLE',
        message: expect.stringContaining(`no answer from ${url} (${reason})`),
      });
  });

  it('reaches a node on a port that browsers keep away from', async () => {
    const other = await serveHandlers(routes, TOKEN, 6566);
    onTestFinished(() => other.close());
    const port = { url: `http://127.0.0.1:${other.port}`, token: TOKEN };
    expect(await requestAdmin(port, 'GET', '/thing')).toEqual({ thing: 1 });
  });
});
