import { once } from 'node:events';
import { createServer, type Server, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { Webhook } from '../../../../../src/admin/ops/events/webhook.js';
import {
  CounterBlock,
  EVENT_LOSS,
  EVENTS_LOST,
  WEBHOOK_EVENTS,
} from '../../../../../src/common/base/metrics.js';

const TIMING = { lingerMs: 1, retryMs: 1, retryMsMax: 4, closeMs: 60_000 };

interface Posted {
  readonly clientIds: string;
  readonly ids: string[];
  readonly authorization: string | undefined;
  readonly response: ServerResponse;
}

let server: Server;
let webhook: Webhook;
let counters: CounterBlock;
let lines: string[];
let posted: Posted[];

beforeEach(async () => {
  [counters, lines, posted] = [new CounterBlock(), [], []];
  server = createServer(async (request, response) => {
    const events = (await json(request)) as { id: string; clientid: string }[];
    const clientIds = events.map(({ clientid }) => clientid).join('');
    posted.push({
      clientIds,
      ids: events.map(({ id }) => id),
      authorization: request.headers.authorization,
      response,
    });
    server.emit('posted');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
});

afterEach(async () => {
  server.close().closeAllConnections();
  await webhook.close();
});

function open(settings: object = {}, timing = TIMING): void {
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/hook?secret=hidden`;
  const write = (fields: object, message: string) => lines.push(`${message} ${JSON.stringify(fields)}`);
  const defaults = { url, token: 'hidden', batchEventsMax: 2, bufferBytesMax: 1e6, timeoutMs: 60_000 };
  webhook = new Webhook(
    { ...defaults, ...settings },
    { warn: write, info: write } as never,
    counters,
    timing,
  );
}

const add = (clientIds: string) => webhook.add([...clientIds].map(clientid => ({ clientid })) as never);
const lost = () => counters.values[EVENTS_LOST + EVENT_LOSS.WEBHOOK];

/** Waits for the next request, and answers it if a status is given. */
async function next(status?: number): Promise<Posted> {
  while (posted.length === 0) await once(server, 'posted');
  const request = posted.shift()!;
  if (status !== undefined) request.response.writeHead(status).end('ignored');
  return request;
}

it('keeps its waiting events when its settings change', async () => {
  open();
  add('abc');
  const { response } = await next();
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/other`;
  webhook.configure({ url, token: 'new', batchEventsMax: 2, bufferBytesMax: 1e6, timeoutMs: 60_000 });
  response.writeHead(401).end();
  const repeated = await next(200);
  expect([repeated.clientIds, repeated.authorization, repeated.response.req.url]).toEqual([
    'ab',
    'Bearer new',
    '/other',
  ]);
  expect((await next(200)).clientIds).toBe('c');
});

it('posts batches in order, repeats a failed one with the same ids, and logs no secret', async () => {
  open();
  add('abc');
  const first = await next(503);
  (await next()).response.destroy();
  expect(await next(204)).toMatchObject({ clientIds: 'ab', ids: first.ids, authorization: 'Bearer hidden' });
  expect((await next(200)).clientIds).toBe('c');
  await webhook.close();
  expect([counters.values[WEBHOOK_EVENTS], lost()]).toEqual([3, 0]);
  expect(lines).toEqual([
    expect.stringContaining('"status":503'),
    expect.stringContaining('takes events again'),
  ]);
  expect(lines.join()).not.toContain('hidden');
});

it('repeats a request that gets no answer in time', async () => {
  open({ timeoutMs: 50 });
  add('a');
  expect((await next()).ids).toEqual((await next()).ids);
});

it('drops a batch that the server refuses for good, and goes on', async () => {
  open();
  add('abc');
  await next(400);
  expect([(await next(200)).clientIds, lost()]).toEqual(['c', 2]);
});

it('halves a batch that is too large, drops only an event that is too large alone, and sends smaller batches', async () => {
  open({ batchEventsMax: 4 });
  add('abcdefgh');
  const posts = [];
  for (const status of [413, 200, 413, 413, 200, 200, 200]) posts.push((await next(status)).clientIds);
  expect(posts).toEqual(['abcd', 'ab', 'cd', 'c', 'd', 'ef', 'gh']);
  await webhook.close();
  expect([counters.values[WEBHOOK_EVENTS], lost()]).toEqual([7, 1]);
});

it('drops the oldest events when its buffer is full', async () => {
  open({ bufferBytesMax: 80 });
  add('a');
  const { response } = await next();
  add('bcde');
  response.end();
  expect([(await next(200)).clientIds, lost()]).toEqual(['de', 2]);
});

it('posts the last events when the node stops, but does not wait long for a silent server', async () => {
  open({}, { ...TIMING, lingerMs: 60_000 });
  add('a');
  await Promise.all([webhook.close(), next(200)]);
  expect(lines).toEqual([]);
  open({}, { ...TIMING, closeMs: 20 });
  add('bcd');
  await webhook.close();
  expect(lines.at(-1)).toMatch(/^the node stops before .*"events":3/);
});

it('counts the events that still wait when its URL is removed', async () => {
  open({}, { ...TIMING, lingerMs: 60_000 });
  add('abcde');
  await Promise.all([webhook.close('its URL is removed'), next(503)]);
  expect([lost(), lines.at(-1)]).toEqual([5, expect.stringMatching(/^its URL is removed .*"events":5/)]);
});
