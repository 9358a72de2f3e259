import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { gunzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { bridges } from '../../../../src/broker/config/bridges.js';
import type { SinkRecord } from '../../../../src/integrations/connector/sink-record.js';
import { BODY_FORMATS } from '../../../../src/integrations/sink/io/http-body.js';
import { failureOf } from '../../../../src/integrations/sink/io/target.js';
import { openTarget } from '../../../../src/integrations/sink/io/targets.js';
import { cases } from '../../../support/seed.js';

const recordsOf = (...texts: string[]) =>
  texts.map(text => ({ topic: 't', payload: Buffer.from(text) }) as SinkRecord);
const RECORDS = recordsOf('a v=1', 'b v=2\n');

const LINES = { format: 'lines' };

async function post(
  more: object,
  status = 200,
  answerHeaders: Record<string, string> = {},
  records = RECORDS,
) {
  const requests: { headers: IncomingHttpHeaders; body: Buffer }[] = [];
  const server = createServer(async (request, response) => {
    requests.push({ headers: request.headers, body: await buffer(request) });
    response.writeHead(requests.at(-1)!.body.includes('bad') ? 400 : status, answerHeaders).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const settings = bridges.parse({ sink: { url, topics: [{ filter: '#' }], ...more } }).sink!;
  const target = await openTarget({ name: 'sink', settings, url });
  try {
    return {
      outcome: await target.prepare(records)(),
      ...requests[0]!,
      bodies: requests.map(({ body }) => `${body}`),
    };
  } finally {
    target.close();
    await once(server.close(), 'close');
  }
}

describe('the HTTP target', () => {
  it.each([
    [404, {}, 'Cannot POST (not shown), because (not shown) is unknown'],
    [301, { location: '/hooks/open%20sesame/' }, 'it redirects to another path'],
    [301, { location: 'https://b.example/hooks/open%20sesame' }, 'it redirects to https://b.example'],
  ])('quotes no part of its path from the answer %i %j', async (status, headers, detail) => {
    const server = createServer((request, response) =>
      response.writeHead(status, headers).end(`Cannot POST ${request.url}, because open sesame is unknown`),
    );
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/hooks/open%20sesame`;
    const settings = bridges.parse({ sink: { url, topics: [{ filter: '#' }] } }).sink!;
    const target = await openTarget({ name: 'sink', settings, url });
    const outcome = await target.prepare(RECORDS)();
    target.close();
    await once(server.close(), 'close');
    expect(outcome).toMatchObject({ reason: `the server answered with ${status}: ${detail}` });
  });

  it('says that a batch may be the cause of a dropped connection, but not of a refused one', async () => {
    const server = createServer(request => request.socket.destroy());
    await once(server.listen(0, '127.0.0.1'), 'listening');
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const settings = bridges.parse({ sink: { url, topics: [{ filter: '#' }] } }).sink!;
    const target = await openTarget({ name: 'sink', settings, url });
    const write = () =>
      target
        .prepare(RECORDS)()
        .catch(error => failureOf(error, 'sink'));
    expect(await write()).toMatchObject({ kind: 'failed', isAborted: true });
    await once(server.close(), 'close');
    expect(await write()).toMatchObject({ kind: 'failed', isAborted: false });
    expect([(await post({}, 502)).outcome, (await post({}, 503)).outcome]).toMatchObject([
      { isAborted: true },
      { isAborted: false },
    ]);
  });

  it('sends NDJSON', async () => {
    const { headers, body } = await post({ format: 'ndjson' });
    expect(headers).toMatchObject({ 'content-type': 'application/x-ndjson', 'user-agent': 'shoalmq' });
    expect(`${body}`.split('\n').map(line => line && JSON.parse(line).payload)).toEqual([
      'a v=1',
      'b v=2\n',
      '',
    ]);
  });

  it('sends payloads as compressed lines, with the content type of the settings', async () => {
    const { headers, body } = await post({
      format: 'lines',
      gzip: true,
      headers: { 'Content-Type': 'text/csv' },
    });
    expect(headers).toMatchObject({ 'content-type': 'text/csv', 'content-encoding': 'gzip' });
    expect(`${gunzipSync(body)}`).toBe('a v=1\nb v=2\n');
  });

  it.each([
    ['C:\\logs\\', 'text/plain', 2],
    ['a\\\n', 'text/plain', 2],
    ['a" v="x', 'text/plain', 2],
    ['{"a": [1', 'text/plain', 2],
    ['a"b,"c', 'text/csv', 2],
    ['a,"b\\""', 'text/csv', 2],
    ['a v="x\\"\ny",w="z"', 'text/plain', 1],
    ['{"a": ["]\\\\"]}', 'text/plain', 1],
    ['a,"b""\nc",""', 'text/csv', 1],
  ])('sends %j as %s and the next line in %i requests', async (text, type, count) => {
    const { bodies } = await post(
      { ...LINES, headers: { 'content-type': type } },
      200,
      {},
      recordsOf(text, 'next'),
    );
    expect([bodies.length, bodies.join('')]).toEqual([count, `${text.replace(/\n$/, '')}\nnext\n`]);
  });

  it('reports the records of earlier requests as stored', async () => {
    const { outcome, bodies } = await post(LINES, 200, {}, recordsOf('a', 'b\\', 'bad\\', 'c'));
    expect([outcome, bodies]).toMatchObject([
      { kind: 'rejected', stored: new Set([0, 1]) },
      ['a\nb\\\n', 'bad\\\n'],
    ]);
  });

  it('keeps every payload within its own record of JSON and NDJSON', async () => {
    const texts = fc.array(fc.string({ unit: fc.constantFrom(...'"\\\n\r\0,:]}\u2028a') }), { minLength: 1 });
    const isKept = fc.property(texts, payloads => {
      const [json, ndjson] = [BODY_FORMATS.json, BODY_FORMATS.ndjson].map(
        one => `${one.encode(recordsOf(...payloads))}`,
      );
      const expected = payloads.map(payload => ({ topic: 't', payload, encoding: 'plain' }));
      expect(JSON.parse(json)).toEqual(expected);
      expect(
        ndjson
          .trimEnd()
          .split(/[\r\n]/)
          .map(line => JSON.parse(line)),
      ).toEqual(expected);
    });
    await fc.assert(isKept, { numRuns: cases(100) });
  });

  it.each<[number, Record<string, string>, object]>([
    [413, {}, { kind: 'rejected', isTooLarge: true }],
    [403, {}, { kind: 'rejected', isAmbiguous: true }],
    [500, {}, { kind: 'rejected', isAmbiguous: true }],
    [502, {}, { kind: 'failed', isTimeout: false }],
    [504, {}, { kind: 'failed', isTimeout: true }],
    [429, { 'retry-after': '60' }, { kind: 'failed', retryAfterMs: 60_000 }],
    [403, { 'retry-after': 'Fri, 01 Jan 2500 00:00:00 GMT' }, { kind: 'failed', retryAfterMs: 3_600_000 }],
    [503, { 'retry-after': 'soon' }, { kind: 'failed', retryAfterMs: undefined }],
    [
      308,
      { location: '/new?token=secret' },
      { kind: 'failed', reason: expect.stringMatching(/to another path$/) },
    ],
  ])('classifies the status %i with %j', async (status, headers, outcome) => {
    expect((await post({}, status, headers)).outcome).toMatchObject(outcome);
  });
});
