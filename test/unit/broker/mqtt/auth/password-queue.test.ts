import { afterEach, beforeEach, expect, it } from 'vitest';
import { PasswordAuthenticator } from '../../../../../src/broker/auth/io/password.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

let broker: Broker;
/** The checks that have begun. Each ends when the test answers it. */
let checks: { password: string; answer: (isRight: boolean) => void }[];

beforeEach(() => {
  checks = [];
  const check = (_hash, password) =>
    new Promise<boolean>(answer => checks.push({ password: String(password), answer }));
  const users = new Map([['u', { hash: 'hash', scram: undefined }]]);
  const options = { anonymous: true, verificationsMax: 1, queueMax: 2, cacheEntriesMax: 9, cacheSeconds: 60 };
  const clock = { wallMs: () => 0, monotonicMs: () => 0 };
  broker = new Broker({ authenticator: new PasswordAuthenticator(users, { ...options, check }, clock) });
});
afterEach(() => broker.close());

async function login(clientId: string, password?: string) {
  const socket = broker.socket();
  socket.sendConnect({ clientId, ...(password && { username: 'u', password: Buffer.from(password) }) });
  await broker.settle();
  return socket;
}

async function answer(isRight: boolean) {
  checks.at(-1)!.answer(isRight);
  await broker.settle();
}

function sweep(afterMs: number) {
  broker.monotonicMs += afterMs;
  for (let tick = 0; tick < 10; tick++) broker.shards[0]!.tick();
}

it('admits clients that need no hash while the queue is full', async () => {
  await login('first', 'right');
  await answer(true);
  for (const id of ['a', 'b', 'c']) await login(id, 'wrong');
  (await login('d', 'wrong')).take('connack', { reasonCode: 0x89 });
  (await login('cached', 'right')).take('connack', { reasonCode: 0 });
  (await login('anonymous')).take('connack', { reasonCode: 0 });
});

it('does not time out a queued client, and keeps the packets that it sends meanwhile', async () => {
  await login('a', 'wrong');
  const queued = await login('b', 'right');
  sweep(broker.limits.connectTimeoutMs + 1);
  expect(broker.shards[0]!.server.connections.size).toBe(1);
  expect(queued.socket.paused).toBe(false);
  queued.send({ cmd: 'pingreq' });
  sweep(broker.limits.connectTimeoutMs + 1);
  expect(queued.socket.paused).toBe(true);
  await answer(false);
  await answer(true);
  queued.take('connack', { reasonCode: 0 });
  queued.take('pingresp');
});

it('frees the place of a client that leaves, and does not hash its password', async () => {
  await login('a', 'running');
  const leaving = await login('b', 'leaving');
  await login('c', 'second');
  sweep(1000);
  leaving.socket.cut();
  await login('d', 'third');
  await answer(false);
  await answer(false);
  expect(checks.map(({ password }) => password)).toEqual(['running', 'second', 'third']);
});
