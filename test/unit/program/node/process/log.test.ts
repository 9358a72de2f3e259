import { PassThrough } from 'node:stream';
import { expect, it } from 'vitest';
import { createLog } from '../../../../../src/program/node/process/log.js';

function written(stream: PassThrough): string {
  return String(stream.read() ?? '');
}

it('writes JSON lines with the thread, from the configured level on', () => {
  const stream = new PassThrough();
  const log = createLog({ level: 'info', format: 'json' }, 'mqtt-1', stream);
  log.debug({}, 'unseen');
  log.info({ port: 1 }, 'listening');
  const lines = written(stream).trim().split('\n');
  expect(lines).toHaveLength(1);
  expect(JSON.parse(lines[0]!)).toMatchObject({ thread: 'mqtt-1', port: 1, msg: 'listening', level: 30 });
});

it('writes text for people when asked to', async () => {
  const stream = new PassThrough();
  createLog({ level: 'warn', format: 'pretty' }, 'main', stream).warn({ reason: 'x' }, 'slow disk');
  await new Promise(setImmediate);
  expect(written(stream)).toMatch(/WARN.*slow disk/);
});

it('is silent when told so', () => {
  const stream = new PassThrough();
  createLog({ level: 'silent', format: 'json' }, 'main', stream).error({}, 'x');
  expect(written(stream)).toBe('');
});

it('writes no key twice, whatever the fields are called', () => {
  const stream = new PassThrough();
  const log = createLog({ level: 'info', format: 'json' }, 'main', stream);
  log.error({ thread: 'mqtt-0', level: 4, time: 5, msg: 'field', err: new Error('cause') }, 'text');
  const line = written(stream).trim();
  const entry = JSON.parse(line);
  expect(JSON.stringify(entry)).toBe(line);
  expect(entry).toMatchObject({
    thread: 'mqtt-0',
    level: 50,
    _level: 4,
    msg: 'text',
    err: { message: 'cause' },
  });
});

it.each(['json', 'pretty'] as const)("escapes the controls in a client's text (%s)", async format => {
  const stream = new PassThrough();
  const reason = 'a\u009b2J\u202eb';
  createLog({ level: 'info', format }, 'main', stream).warn({ reason }, reason);
  await new Promise(setImmediate);
  const line = written(stream);
  expect(line.split('a\\u009b2J\\u202eb')).toHaveLength(3);
  if (format === 'json') expect(JSON.parse(line).reason).toBe(reason);
});
