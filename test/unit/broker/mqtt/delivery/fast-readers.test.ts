/** Clients that acknowledge many messages in one write. */

import { generate } from 'mqtt-packet';
import { afterEach, expect, it, vi } from 'vitest';
import { Prefetched } from '../../../../../src/broker/mqtt/delivery/prefetched.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const BACKEND = { clientId: 'backend', version: 5, clean: false, expiry: 600 };
let broker;
afterEach(() => broker.close());

function publish(publisher, from, count, qos = 1) {
  const packets = Array.from({ length: count }, (_, at) => {
    const number = from + at;
    // Some messages take several units of credit, and some are too large to be prefetched.
    const payload = String(number).padEnd(number % 701 === 700 ? 66_000 : number % 97 === 96 ? 20_000 : 0);
    return generate({ cmd: 'publish', topic: `t/${number % 7}`, qos, messageId: number + 1, payload });
  });
  publisher.socket.send(Buffer.concat(packets));
  broker.pump();
}

/** Answers all packets that the client has in one write, and returns the numbers of the messages among them. */
function answer(client) {
  const packets = client.socket.packets.splice(0);
  const answerTo = ({ cmd, qos, messageId }) =>
    generate({ cmd: cmd === 'pubrel' ? 'pubcomp' : qos === 1 ? 'puback' : 'pubrec', messageId });
  client.socket.send(Buffer.concat(packets.map(answerTo)));
  broker.pump();
  return packets.filter(({ cmd }) => cmd === 'publish').map(({ payload }) => Number(payload));
}

function answerAll(client) {
  const numbers = [];
  while (client.socket.packets.length > 0) numbers.push(...answer(client));
  return numbers;
}

const range = (from, to) => Array.from({ length: to - from }, (_, at) => from + at);

/** Returns a persistent session that has proved fast, and has a backlog of the messages from 4,000 to 8,000. */
function behind(filter = 't/#') {
  broker = new Broker({ limits: { inflightOutboundMax: 32 } });
  const backend = broker.connect(BACKEND);
  backend.subscribe(filter, { qos: 1 });
  const publisher = broker.connect({ version: 4 });
  publish(publisher, 0, 4000);
  expect(answerAll(backend)).toEqual(range(0, 4000));
  broker.advance(100);
  publish(publisher, 4000, 4000);
  return backend;
}

it('a fast persistent session asks the store less often, and gets its messages in order', () => {
  const backend = behind();
  const before = broker.asked.get(OP.INBOX_PULL);
  expect(answerAll(backend)).toEqual(range(4000, 8000));
  expect(broker.asked.get(OP.INBOX_PULL) - before).toBeLessThan(before / 3);
});

it('its next connection gets the messages that were prefetched and not sent', () => {
  const backend = behind();
  const numbers = range(0, 10).flatMap(() => answer(backend));
  backend.cut();
  numbers.push(...answerAll(broker.connect(BACKEND)));
  expect(numbers).toEqual(range(4000, 8000));
});

it('a fast member that leaves its group returns the prefetched messages', () => {
  const backend = behind('$share/g/t/#');
  const numbers = range(0, 10).flatMap(() => answer(backend));
  const other = broker.connect({ ...BACKEND, clientId: 'other' });
  other.subscribe('$share/g/t/#', { qos: 1 });
  backend.sendUnsubscribe('$share/g/t/#');
  broker.pump();
  backend.socket.packets = backend.socket.packets.filter(({ cmd }) => cmd === 'publish');
  const inFlight = answerAll(backend);
  expect(inFlight).toHaveLength(32);
  for (let round = 0; round < 200 && numbers.length < 4000 - 32; round++) {
    broker.advance(100);
    numbers.push(...answerAll(other));
  }
  expect([...numbers, ...inFlight].toSorted((one, next) => one - next)).toEqual(range(4000, 8000));
});

it('the fast sessions of a thread prefetch at most 16 MiB together, which a disconnect frees', () => {
  broker = new Broker({ limits: { inflightOutboundMax: 16 } });
  const publisher = broker.connect({ version: 4 });
  const push = vi.spyOn(Prefetched.prototype, 'push');
  function publishTo(clients, from, to) {
    const packetOf = (topic, at) => ({ cmd: 'publish', topic, qos: 1, messageId: at + 1, payload: `${at}` });
    for (const topic of clients.keys())
      publisher.socket.send(Buffer.concat(range(from, to).map(at => generate(packetOf(topic, at)))));
    broker.pump();
  }
  /** Leaves each client with a full window, a waiting message and one more, which takes a page of 64 KiB. */
  function stall(names) {
    const clients = new Map(
      names.map(name => [`c${name}`, broker.connect({ ...BACKEND, clientId: `c${name}` })]),
    );
    for (const [topic, client] of clients) client.subscribe(topic, { qos: 1 });
    publishTo(clients, 0, 16);
    for (const client of clients.values()) answer(client);
    broker.advance(100);
    push.mockClear();
    publishTo(clients, 16, 34);
    return [...clients.values()];
  }
  const prefetching = () => push.mock.results.filter(({ value }) => value !== false).length;
  const clients = stall(range(0, 260));
  expect(prefetching()).toBe(256);
  for (const client of clients.slice(0, 2)) client.cut();
  for (const client of [clients[2], clients[259]]) expect(answerAll(client)).toEqual(range(16, 34));
  stall(range(260, 265));
  expect(prefetching()).toBe(3);
});

it('the PUBREC packets of one write reach the store in one request', () => {
  broker = new Broker();
  const backend = broker.connect(BACKEND);
  backend.subscribe('t/#', { qos: 2 });
  publish(broker.connect({ version: 4 }), 0, 50, 2);
  expect(answerAll(backend)).toEqual(range(0, 50));
  expect(broker.asked.get(OP.INBOX_RECEIVED)).toBe(1);
  backend.cut();
  expect(broker.connect(BACKEND).socket.packets).toEqual([]);
});
