/** Tests a frontend and its backends together, over a network that the test controls. */
import { beforeEach, describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import {
  HOST_PEER,
  type HostList,
  MODULE,
  type RemoteHost,
} from '../../../../../src/common/contract/hosts.js';
import { readAttach, WAITS, writeAttach } from '../../../../../src/common/contract/inbox.js';
import { writeInsert } from '../../../../../src/common/contract/inbox-messages.js';
import { Message } from '../../../../../src/common/contract/message.js';
import { BACKEND_STATE } from '../../../../../src/common/contract/store-proxy.js';
import { StoreProxyClient } from '../../../../../src/storage/store/proxy/client.js';
import { StoreProxyServer } from '../../../../../src/storage/store/proxy/server.js';
import { QUIET_LOG } from '../../../../support/unit/storage/kv/replicated/cluster.js';

const MQTT = 1;
const MATCH = 2;
const STORED = BACKEND_STATE.STORED | BACKEND_STATE.LED;
const STORE_MODULES = MODULE.INBOX | MODULE.RETAIN;
const REFUSE_AFTER_MS = 10_000;

interface Frame {
  readonly peer: number;
  readonly op: number;
  readonly callId: number;
  readonly body: Buffer;
}

function read(peer: number, bytes: Uint8Array, start: number, end: number): Frame {
  const reader = new ByteReader().over(Buffer.from(bytes.subarray(start, end)), 0, end - start);
  return { peer, op: reader.u8(), callId: reader.u32(), body: Buffer.from(reader.raw(reader.remaining)) };
}

function hostOf(number: number, name: string, modules: number): RemoteHost {
  const ports = { matchPort: 1, mqttPorts: [1], storePort: 1, frameVersion: 1 };
  return { number, id: number, name, address: '', modules, ...ports };
}

/** The store thread of a node that stores sessions. */
class Backend {
  readonly asked: Frame[] = [];
  readonly lost: number[] = [];
  readonly matchPeers = new Set<number>();
  readonly out: Buffer[] = [];
  isBehind = false;
  state: number = STORED;
  readonly frontends = new StoreProxyServer({
    wire: {
      send: (_host, bytes, start, end) => {
        this.out.push(Buffer.from(bytes.subarray(start, end)));
        return true;
      },
      congested: () => false,
    },
    has: () => true,
    stateOf: () => this.state,
    joins: peer => void this.matchPeers.add(peer),
    leaves: peer => void this.matchPeers.delete(peer),
    handle: (peer, bytes, start, end) => void this.asked.push(read(peer, bytes, start, end)),
    lost: peer => void this.lost.push(peer),
    isBehind: () => this.isBehind,
  });

  receive(frame: Buffer): void {
    const reader = new ByteReader().over(frame, 0, frame.length);
    const op = reader.u8();
    reader.u32();
    this.frontends.receive(FRONT, op, reader.u8(), reader);
  }

  /** Replies to the latest request. */
  answer(status: number): void {
    const { peer, callId } = this.asked.at(-1)!;
    const { bytes, length } = new ByteWriter(16).u8(OP.REPLY).u32(callId).u8(status);
    this.frontends.send(peer, bytes, 0, length);
  }
}

const FRONT = HOST_PEER + 9;
let nowMs: number;
let backends: Map<number, Backend>;
let proxyClient: StoreProxyClient;
/** The frames that the frontend's threads have received. */
let received: Frame[];
let broken: Set<number>;
let isStalled: boolean;

function list(...numbers: number[]): HostList {
  const hosts = numbers.map(number => hostOf(number, `s${number}`, STORE_MODULES));
  return { kind: 'hosts', self: { id: 9, name: 'f2' }, newest: 9, hosts };
}

/** Delivers frames in both directions until none is left. */
function carry(): void {
  for (let moved = true; moved;) {
    moved = false;
    for (const [peer, backend] of backends)
      for (const frame of backend.out.splice(0)) {
        moved = true;
        const reader = new ByteReader().over(frame, 0, frame.length);
        const op = reader.u8();
        reader.u32();
        reader.u8();
        proxyClient.receive(peer, op, reader);
      }
  }
}

function ask(op: number, callId: number, bytes = 0): void {
  const frame = new ByteWriter(64).u8(op).u32(callId).raw(Buffer.alloc(bytes));
  proxyClient.take(MQTT, frame.bytes, 0, frame.length);
  carry();
}

function pass(ms: number): void {
  for (let passed = 0; passed < ms; passed += 100) {
    nowMs += 100;
    for (const backend of backends.values()) backend.frontends.tick();
    proxyClient.tick();
    carry();
  }
}

/** Returns the only backend that currently serves the frontend. */
function backendNow(): Backend {
  const [backend, ...others] = [...backends.values()].filter(({ frontends }) => frontends.size > 0);
  expect(others.length).toBe(0);
  return backend!;
}

beforeEach(() => {
  nowMs = 1_000;
  received = [];
  broken = new Set();
  isStalled = false;
  backends = new Map([1, 2, 3].map(number => [HOST_PEER + number, new Backend()]));
  proxyClient = new StoreProxyClient({
    module: MODULE.INBOX,
    wire: {
      send: (peer, bytes, start, end) => {
        backends.get(peer)?.receive(Buffer.from(bytes.subarray(start, end)));
        return true;
      },
      congested: () => false,
      isUp: peer => !broken.has(peer),
      isStalled: () => isStalled,
    },
    send: (peer, bytes, start, end) => void received.push(read(peer, bytes, start, end)),
    mqttPeers: [MQTT],
    matchPeer: MATCH,
    clock: { monotonicMs: () => nowMs },
    log: QUIET_LOG,
  });
});

function insert(callId: number, waits: boolean): void {
  const writer = new ByteWriter(64).u8(OP.INBOX_INSERT).u32(callId);
  writeInsert(writer, 'tenant', 0, 0, 'device', true, new Message(), 0);
  if (waits) writer.u8(WAITS);
  proxyClient.take(MQTT, writer.bytes, 0, writer.length);
}

describe('a frontend', () => {
  it('gets a backend of its own if there are enough, and is served like a local thread', () => {
    const front = hostOf(8, 'f1', MODULE.MQTT);
    const hosts = list(1, 2, 3);
    proxyClient.hosts({ ...hosts, hosts: [front, ...hosts.hosts] });
    carry();
    const backend = backendNow();
    expect([...backends.values()].indexOf(backend)).toBe(1);
    expect([proxyClient.isStored, proxyClient.isLed, backend.matchPeers.size]).toEqual([true, true, 1]);
    ask(OP.INBOX_SUBSCRIBE, 7, 3);
    expect(backend.asked).toMatchObject([{ op: OP.INBOX_SUBSCRIBE, callId: 7 }]);
    backend.answer(STATUS.OK);
    carry();
    expect(received).toMatchObject([{ peer: MQTT, op: OP.REPLY, callId: 7, body: Buffer.of(STATUS.OK) }]);
  });

  it('recognises the answer to a write barrier when its numbers have run out', () => {
    proxyClient.hosts(list(1));
    carry();
    let round = 0;
    backendNow().receive = frame => void (round = frame.readUInt32LE(frame.length - 4));
    Object.assign(proxyClient, { lastRound: 2 ** 32 - 1 });
    ask(OP.INBOX_INSERT, 7);
    proxyClient.whenDone(() => undefined, 1000);
    expect([round, proxyClient.onBarrierResponse(round, new Map())]).toEqual([2 ** 31, true]);
  });

  it('tells its threads when the backend is lost, and then uses another', () => {
    proxyClient.hosts(list(1, 2));
    const first = backendNow();
    ask(OP.INBOX_INSERT, 1);
    const [lost] = [...backends].find(([, backend]) => backend === first)!;
    backends.delete(lost);
    proxyClient.lost(lost);
    carry();
    expect(received.map(({ peer, op }) => [peer, op])).toEqual([[MQTT, OP.BACKEND_LOST]]);
    const second = backendNow();
    ask(OP.INBOX_INSERT, 2); // sent before the thread has answered BACKEND_LOST
    expect(second.asked).toEqual([]);
    expect(proxyClient.onResponse(MQTT, 2)).toBe(false);
    expect(proxyClient.onResponse(MQTT, received[0]!.callId)).toBe(true);
    ask(OP.INBOX_INSERT, 3);
    expect(second.asked).toMatchObject([{ callId: 3 }]);
  });

  it('leaves an unreachable backend, which releases its connections after they have had time to move', () => {
    proxyClient.hosts(list(1, 2));
    const first = backendNow();
    ask(OP.INBOX_ATTACH, 1);
    const [peer] = [...backends].find(([, backend]) => backend === first)!;
    broken.add(peer);
    pass(900);
    expect(backendNow()).toBe(first);
    pass(300);
    expect(backendNow()).not.toBe(first);
    expect(first.lost).toEqual([]);
    pass(10_000);
    expect(first.lost).toEqual([first.asked[0]!.peer]);
  });

  it('gives up its only backend when the link stalls, and then refuses requests in time', () => {
    proxyClient.hosts(list(1));
    carry();
    broken.add(HOST_PEER + 1);
    pass(5_000);
    expect(received).toEqual([]);
    isStalled = true;
    pass(100);
    proxyClient.onResponse(MQTT, received[0]!.callId);
    insert(2, false);
    pass(10_100);
    expect(received).toMatchObject([{ op: OP.BACKEND_LOST }, { op: OP.REPLY, callId: 2 }]);
  });

  it('opens a new epoch with a backend that has forgotten it', () => {
    proxyClient.hosts(list(1));
    carry();
    backendNow().frontends.lost(FRONT);
    ask(OP.INBOX_INSERT, 1);
    expect(received[0]).toMatchObject({ op: OP.BACKEND_LOST });
    pass(1_200);
    proxyClient.onResponse(MQTT, received[0]!.callId);
    ask(OP.INBOX_INSERT, 2);
    expect(backendNow().asked).toMatchObject([{ callId: 2 }]);
  });

  it('switches backends when its backend is about to stop', () => {
    proxyClient.hosts(list(1, 2));
    carry();
    const first = backendNow();
    first.frontends.closeAll();
    carry();
    expect(backendNow()).not.toBe(first);
  });
});

describe('a frontend without a backend', () => {
  it('refuses requests after ten seconds, and keeps facts and the messages of MQTT 3 for the next backend', () => {
    proxyClient.hosts(list(1));
    backends.delete(HOST_PEER + 1);
    proxyClient.lost(HOST_PEER + 1);
    proxyClient.hosts(list());
    proxyClient.onResponse(MQTT, received[0]!.callId);
    received = [];
    insert(4, true);
    insert(5, false);
    ask(OP.INBOX_DETACH, 6);
    pass(REFUSE_AFTER_MS - 200);
    expect(received).toEqual([]);
    pass(400);
    expect(received.map(({ callId, body }) => [callId, body[0]])).toEqual([
      [5, STATUS.NO_QUORUM],
      [6, STATUS.NO_QUORUM],
    ]);
    proxyClient.hosts(list(2));
    pass(200);
    expect(backendNow().asked).toMatchObject([
      { op: OP.INBOX_INSERT, callId: 4 },
      { op: OP.INBOX_DETACH, callId: 0 },
    ]);
  });
});

describe('a backend that is behind', () => {
  it('is sent no more than its credit allows, and finally gets everything in order', () => {
    proxyClient.hosts(list(1));
    carry();
    const backend = backendNow();
    backend.isBehind = true;
    const megabyte = 1024 * 1024;
    for (let i = 1; i <= 8; i++) ask(OP.INBOX_INSERT, i, megabyte);
    expect(backend.asked.length).toBeLessThan(6);
    expect(proxyClient.isBehind).toBe(true);
    backend.isBehind = false;
    for (let turn = 0; turn < 8; turn++) {
      backend.frontends.turned();
      carry();
    }
    expect(backend.asked.map(({ callId }) => callId)).toEqual([1, 2, 3, 4, 5, 6, 7, 8]);
    expect(proxyClient.isBehind).toBe(false);
  });
});

it('a frontend passes the owner of a session to its backend', () => {
  proxyClient.hosts(list(2));
  const request = { tenant: 't', clientId: 'c', cleanStart: false, expirySeconds: 9, nowMs, hasWill: true };
  const frame = new ByteWriter(64).u8(OP.INBOX_ATTACH).u32(1);
  writeAttach(frame, { ...request, owner: 'ann' });
  frame.text('the will');
  proxyClient.take(MQTT, frame.bytes, 0, frame.length);
  ask(OP.INBOX_OWNER, 2);
  pass(200);
  const [attach, ...lookups] = backendNow().asked;
  const body = new ByteReader(attach!.body);
  expect([readAttach(body), body.text()]).toEqual([
    { ...request, followsLimit: false, endsAbandoned: false, owner: 'ann' },
    'the will',
  ]);
  const refusals = received.filter(({ op, callId }) => op === OP.REPLY && callId === 2);
  expect([lookups.length, refusals.length]).toEqual([1, 0]);
});
