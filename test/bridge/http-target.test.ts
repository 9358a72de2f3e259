import { once } from 'node:events';
import { createServer, type IncomingHttpHeaders } from 'node:http';
import type { AddressInfo } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { gunzipSync } from 'node:zlib';
import { describe, expect, it } from 'vitest';
import { openTarget } from '../../src/bridge/io/targets.js';
import type { SinkRecord } from '../../src/bridge/sink-record.js';
import { bridges } from '../../src/config/bridges.js';

const RECORDS = ['a v=1', 'b v=2\n'].map(text => ({ topic: 't', payload: Buffer.from(text) }) as SinkRecord);

async function post(more: object, status = 200, answerHeaders: Record<string, string> = {}) {
  const requests: { headers: IncomingHttpHeaders; body: Buffer }[] = [];
  const server = createServer(async (request, response) => {
    requests.push({ headers: request.headers, body: await buffer(request) });
    response.writeHead(status, answerHeaders).end();
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const settings = bridges.parse({ sink: { url, topics: [{ filter: '#' }], ...more } }).sink!;
  const target = await openTarget({ name: 'sink', settings, url });
  try {
    return { outcome: await target.prepare(RECORDS)(), ...requests[0]! };
  } finally {
    target.close();
    await once(server.close(), 'close');
  }
}

describe('the HTTP target', () => {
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

  it.each<[number, Record<string, string>, object]>([
    [413, {}, { kind: 'rejected', isTooLarge: true }],
    [403, {}, { kind: 'rejected', isAmbiguous: true }],
    [500, {}, { kind: 'rejected', isAmbiguous: true }],
    [502, {}, { kind: 'failed', isTimeout: false }],
    [504, {}, { kind: 'failed', isTimeout: true }],
    [429, { 'retry-after': '60' }, { kind: 'failed', retryAfterMs: 60_000 }],
    [403, { 'retry-after': 'Fri, 01 Jan 2500 00:00:00 GMT' }, { kind: 'failed', retryAfterMs: 3_600_000 }],
    [503, { 'retry-after': 'soon' }, { kind: 'failed', retryAfterMs: undefined }],
    [308, { location: '/new?token=secret' }, { kind: 'failed', why: expect.stringMatching(/to \/new$/) }],
  ])('classifies the status %i with %j', async (status, headers, outcome) => {
    expect((await post({}, status, headers)).outcome).toMatchObject(outcome);
  });
});
