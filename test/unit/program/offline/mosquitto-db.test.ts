import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { readMosquittoDb, type StoredMessage } from '../../../../src/program/offline/mosquitto-db.js';

/** Written by mosquitto 2.0.11. */
const FILE = new URL('../../../data/mosquitto/mosquitto.db', import.meta.url);
const bytes = readFileSync(FILE);
const text = ({ topic, payload }: StoredMessage) => `${topic}: ${payload}`;

describe('a mosquitto.db', () => {
  const { sessions, retained } = readMosquittoDb(bytes, 'f');

  it('gives its retained messages with their properties', () => {
    expect(retained.map(text)).toEqual(['home/temp: 21.5', 'home/küche: warm ☀', 'home/v5: {"a":1}']);
    expect(retained.map(({ expiresAt }) => expiresAt > 6_000_000_000)).toEqual([false, false, true]);
    expect(retained[2]!.properties.toString()).toBe('\x03\0\x10application/json\x26\0\x01k\0\x01v');
  });

  it('gives its sessions with what they subscribe to and what waits for them', () => {
    const seen = sessions.map(({ clientId, userName, subscriptions, queue }) => ({
      name: `${clientId} ${userName}`,
      subscriptions: subscriptions.map(({ filter, options, id }) => `${filter} ${options} ${id}`),
      queue: queue.map(({ message, qos }) => `${text(message)} ${qos}`),
    }));
    expect(seen).toEqual([
      { name: 'dev-1 ann', subscriptions: ['jobs/# 1 0'], queue: ['jobs/1: one 1', 'jobs/2: two 1'] },
      {
        name: 'dev-5 ',
        subscriptions: ['jobs/+ 2 7', 'x/y 2 7'],
        queue: ['jobs/1: one 1', 'jobs/2: two 2', 'x/y: three 2'],
      },
      { name: 'dev-b acme/bob', subscriptions: ['bob/# 1 0'], queue: ['bob/1: four 1'] },
      { name: 'dev-s ', subscriptions: [], queue: ['work/1: five 1'] },
    ]);
    expect(sessions.every(({ expirySeconds }) => expirySeconds === 0xffff_ffff)).toBe(true);
  });

  it('is refused when it is another file, another format, or truncated', () => {
    const old = Buffer.from(bytes);
    old.writeUInt32BE(4, 19);
    expect(() => readMosquittoDb(old, 'f')).toThrow('f has format 4; the supported formats are 5 and 6');
    expect(() => readMosquittoDb(Buffer.from('x'), 'f')).toThrow('f is not a mosquitto database');
    for (const length of [24, 99, bytes.length - 1])
      expect(() => readMosquittoDb(bytes.subarray(0, length), 'f'), `${length}`).toThrow('f is truncated');
  });
});
