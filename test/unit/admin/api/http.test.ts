import { once } from 'node:events';
import { connect } from 'node:net';
import { expect, it, onTestFinished } from 'vitest';
import { openHttp, sendBody } from '../../../../src/admin/api/io/http.js';

it.each([
  ['send nothing', ''],
  ['send half of a request', 'GET / HTTP/1.1\r\nHo'],
  ['stay open after a request', 'GET / HTTP/1.1\r\nHost: a\r\n\r\n'],
])('connections that %s displace neither a new request nor one in progress', async (_, sent) => {
  let arrived: (finish: () => void) => void;
  const inProgress = new Promise<() => void>(resolve => (arrived = resolve));
  const server = await openHttp('test', '127.0.0.1', 0, async (request, response) => {
    const finish = () => sendBody(request, response, 200, 'text/plain', 'ok');
    if (request.url === '/slow') arrived(finish);
    else finish();
  });
  onTestFinished(() => server.close());
  const get = async (path: string) => (await fetch(`http://127.0.0.1:${server.port}${path}`)).text();
  const slow = get('/slow');
  const finish = await inProgress;
  for (let count = 0; count < 80; count++) {
    const socket = connect(server.port, '127.0.0.1').on('error', () => undefined);
    onTestFinished(() => void socket.destroy());
    await once(socket, 'connect');
    socket.write(sent);
  }
  expect(await get('/healthz')).toBe('ok');
  finish();
  expect(await slow).toBe('ok');
});
