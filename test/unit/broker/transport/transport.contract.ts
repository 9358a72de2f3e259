import { afterAll, afterEach, describe, expect, it } from 'vitest';
import { Outbox } from '../../../../src/broker/mqtt/output/outbox.js';
import { openSharedPort } from '../../../../src/broker/transport/io/shared-port.js';
import { ReceiveMemory } from '../../../../src/broker/transport/receive-memory.js';
import type {
  Accept,
  ClientSocket,
  CloseCause,
  Gatherer,
  Listener,
  SocketHandler,
  TransportName,
} from '../../../../src/broker/transport/transport.js';
import { DEADLINE_MS } from '../../../support/e2e/deadline.js';
import { cases } from '../../../support/seed.js';
import { Sink } from '../../../support/unit/broker/mqtt/output/sink.js';
import type { ByteClient } from '../../../support/unit/broker/transport/io/byte-client.js';

export interface TransportSettings {
  readonly port: number;
  readonly fd: number | undefined;
  readonly connectionsMax: number;
  readonly endTimeoutMs: number;
}

/** One implementation under test. */
export interface TransportHarness {
  readonly transport: TransportName;
  /** Whether a client can end its side and still be sent what was pending. */
  readonly halfClose: boolean;
  /** Whether listeners share a port by `fd`; otherwise by listening on it again. */
  readonly sharesDescriptor: boolean;
  /** The code in `onClose` after a reset. */
  readonly resetCode: string;
  /** The library ignores `endTimeoutMs` once all is flushed: uWS waits for up to two of its four-second ticks. */
  readonly closesSlowly?: boolean;
  /** The bytes that a client sends just before it closes the socket may be lost. */
  readonly losesLastBytes?: boolean;
  /** A paused peer holds at most this much in user space. */
  readonly heldBytesMax: number;
  listen(settings: TransportSettings, accept: Accept): Promise<Listener>;
  connect(port: number): Promise<ByteClient>;
}

const KIB = 1024;
const MIB = 1024 * KIB;
/** A listener's time-out that outlasts every wait of a test, so that it can neither end a test early nor make it pass. */
export const NEVER_MS = 2 * DEADLINE_MS;

/** A peer with everything that happened to it, checked as it happens. */
export class Recorder implements SocketHandler {
  readonly socket: ClientSocket;
  received: Buffer[] = [];
  receivedBytes = 0;
  drains = 0;
  closes = 0;
  cause: CloseCause | undefined = undefined;
  /** Set around calls into the peer: no handler method may run within. */
  inCall = false;
  reentered = 0;
  afterClose = 0;
  onBytes: ((chunk: Buffer) => void) | undefined = undefined;
  onDrained: (() => void) | undefined = undefined;

  constructor(socket: ClientSocket) {
    this.socket = socket;
  }

  call<T>(action: (socket: ClientSocket) => T): T {
    this.inCall = true;
    try {
      return action(this.socket);
    } finally {
      this.inCall = false;
    }
  }

  readonly memory = new ReceiveMemory();

  onGathering(gatherer: Gatherer): void {
    setImmediate(() => gatherer.deliverGathered());
  }

  onData(bytes: Buffer, start: number, end: number): void {
    this.#check();
    const chunk = bytes.subarray(start, end);
    if (chunk.length === 0 || chunk.length !== end - start) throw new Error('bytes out of bounds');
    this.received.push(chunk);
    this.receivedBytes += chunk.length;
    this.onBytes?.(chunk);
  }

  onDrain(): void {
    this.#check();
    this.drains++;
    expect(this.socket.pendingBytes).toBe(0);
    this.onDrained?.();
  }

  onClose(cause: CloseCause | undefined): void {
    this.#check();
    this.closes++;
    this.cause = cause;
  }

  bytes(): Buffer {
    return Buffer.concat(this.received);
  }

  #check(): void {
    if (this.inCall) this.reentered++;
    if (this.closes > 0) this.afterClose++;
  }
}

export function pattern(length: number, seed = 7): Buffer {
  const bytes = Buffer.allocUnsafe(length);
  for (let i = 0; i < length; i++) bytes[i] = (i * 131 + (i >> 8) * 17 + seed) & 255;
  return bytes;
}

const BLOCK = pattern(MIB);

export async function until(condition: () => boolean, what: string): Promise<void> {
  const deadline = performance.now() + DEADLINE_MS;
  while (!condition()) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}`);
    await pause(2);
  }
}

export function pause(ms: number): Promise<void> {
  return new Promise(resolve => setTimeout(resolve, ms));
}

const sockets = () => process.getActiveResourcesInfo().filter(name => /^TCP|^TLS/.test(name)).length;
const timers = () => process.getActiveResourcesInfo().filter(name => name === 'Timeout').length;

export function transportContract(name: string, harness: TransportHarness): void {
  describe(`${name}: the transport contract`, () => {
    const listeners: Listener[] = [];
    const clients: ByteClient[] = [];
    let recorders: Recorder[] = [];

    const record: Accept = socket => {
      const recorder = new Recorder(socket);
      recorders.push(recorder);
      return recorder;
    };
    const listen = async (settings: Partial<TransportSettings> = {}, accept: Accept = record) => {
      const whole = { port: 0, fd: undefined, connectionsMax: 1000, endTimeoutMs: NEVER_MS, ...settings };
      const listener = await harness.listen(whole, accept);
      listeners.push(listener);
      return listener;
    };
    const connect = async (port: number) => {
      const client = await harness.connect(port);
      clients.push(client);
      return client;
    };
    /** A connected pair: the client and what the server side sees of it. */
    const pair = async (settings: Partial<TransportSettings> = {}) => {
      const listener = await listen(settings);
      const before = recorders.length;
      const client = await connect(listener.port);
      await until(() => recorders.length > before, 'the acceptor');
      return { listener, client, server: recorders[before]! };
    };

    afterEach(async () => {
      await Promise.all(listeners.splice(0).map(listener => listener.destroy()));
      for (const client of clients) client.socket.destroy();
      await Promise.all(clients.splice(0).map(client => client.closed));
      const all = recorders;
      recorders = [];
      for (const recorder of all) {
        expect(recorder.closes, 'onClose exactly once').toBe(1);
        expect(recorder.reentered, 'calls from within calls').toBe(0);
        expect(recorder.afterClose, 'calls after onClose').toBe(0);
        recorder.socket.write(Buffer.from('late'));
        recorder.socket.pause();
        recorder.socket.resume();
        recorder.socket.end();
        recorder.socket.destroy();
        expect(recorder.socket.pendingBytes).toBe(0);
      }
      await until(() => sockets() === 0, 'sockets to go');
    });

    afterAll(() => until(() => timers() === 0, 'timers to go'));

    it('names the transport and the client', async () => {
      const { client, server, listener } = await pair();
      expect(server.socket.transport).toBe(harness.transport);
      expect(listener.transport).toBe(harness.transport);
      expect(server.socket.remoteAddress).toBe('127.0.0.1');
      expect(server.socket.remotePort).toBe(client.socket.localPort);
      expect(listener.port).toBeGreaterThan(0);
      expect(listener.connections).toBe(1);
      expect(listener.counters.accepted).toBe(1);
    });

    it.skipIf(harness.transport.startsWith('ws'))('answers an HTTP request with an explanation', async () => {
      const { client, server } = await pair();
      client.send(Buffer.from('GET /mqtt HTTP/1.1\r\nHost: x\r\n\r\n'));
      await client.until(() => client.ended, 'the end');
      expect(client.received.toString()).toMatch(/^HTTP\/1.1 400 Bad Request\r\n.*This port speaks MQTT/s);
      client.finish();
      await until(() => server.closes === 1, 'onClose');
      expect([server.receivedBytes, server.cause?.kind]).toEqual([0, 'protocol']);
    });

    it('echoes bytes in pieces of every size, intact and in order', async () => {
      const { client, server } = await pair();
      server.onBytes = chunk => server.call(socket => socket.write(chunk));
      const sizes = [1, 2, 3, 31, 32, 33, 125, 126, 127, 1000, 65535, 65536, 65537, 300 * KIB];
      const sent = Buffer.concat(sizes.map((size, i) => pattern(size, i)));
      let at = 0;
      for (const size of sizes) {
        client.send(sent.subarray(at, at + size));
        at += size;
        await pause(1);
      }
      await client.untilReceived(sent.length);
      expect(client.received.equals(sent)).toBe(true);
      // Chunks belong to the receiver: what came first is still as it came.
      expect(server.bytes().equals(sent)).toBe(true);
    });

    it('buffers output for a slow reader, reports its size, and calls onDrain once', async () => {
      const { client, server } = await pair();
      client.countOnly = true;
      client.socket.pause();
      let pending = 0;
      for (let i = 0; i < 24; i++) pending = server.call(socket => socket.write(BLOCK));
      expect(pending).toBeGreaterThan(8 * MIB);
      expect(server.socket.pendingBytes).toBe(pending);
      await pause(50);
      expect(server.socket.pendingBytes).toBeGreaterThan(8 * MIB);
      expect(server.drains).toBe(0);
      client.socket.resume();
      await client.untilReceived(24 * MIB);
      await until(() => server.drains > 0, 'onDrain');
      await pause(20);
      expect(server.drains).toBe(1);
      expect(server.socket.pendingBytes).toBe(0);
      // And again: once per fall.
      client.socket.pause();
      for (let i = 0; i < 24; i++) server.call(socket => socket.write(BLOCK));
      client.socket.resume();
      await until(() => server.drains === 2, 'the second onDrain');
    });

    it('writes in order before, during and after back-pressure', async () => {
      const { client, server } = await pair();
      client.socket.pause();
      const parts: Buffer[] = [];
      for (let i = 0; i < 300; i++) {
        const part = pattern(1 + ((i * 7919) % (64 * KIB)), i);
        parts.push(part);
        server.call(socket => socket.write(part));
        if (i === 150) client.socket.resume();
        if (i % 50 === 0) await pause(1);
      }
      const all = Buffer.concat(parts);
      client.countOnly = false;
      await client.untilReceived(all.length);
      expect(client.received.equals(all)).toBe(true);
    });

    it('delivers nothing while paused, and everything after', async () => {
      const { client, server } = await pair();
      server.call(socket => socket.pause());
      const bytes = pattern(Math.min(512 * KIB, harness.heldBytesMax));
      for (let at = 0; at < bytes.length; at += 10_000) client.send(bytes.subarray(at, at + 10_000));
      await pause(60);
      expect(server.receivedBytes).toBe(0);
      server.call(socket => socket.resume());
      await until(() => server.receivedBytes === bytes.length, 'what was sent');
      expect(server.bytes().equals(bytes)).toBe(true);
    });

    it('can be paused from within onData, and paused again while catching up', async () => {
      const { client, server } = await pair();
      let calls = 0;
      server.onBytes = () => {
        server.call(socket => socket.pause());
        calls++;
        setTimeout(() => server.call(socket => socket.resume()), 1);
      };
      const bytes = pattern(100 * KIB);
      for (let at = 0; at < bytes.length; at += 5_000) {
        client.send(bytes.subarray(at, at + 5_000));
        await pause(1);
      }
      await until(() => server.receivedBytes === bytes.length, 'what was sent');
      expect(server.bytes().equals(bytes)).toBe(true);
      expect(calls).toBeGreaterThan(1);
    });

    it.skipIf(harness.losesLastBytes)(
      'calls onClose for a paused peer only after it has resumed',
      async () => {
        const { client, server } = await pair();
        server.onBytes = () => server.call(socket => socket.pause());
        client.socket.cork();
        client.send(pattern(100));
        client.socket.end();
        client.socket.uncork();
        await until(() => server.receivedBytes === 100, 'what was sent');
        await pause(60);
        expect(server.closes).toBe(0);
        server.call(socket => socket.resume());
        await until(() => server.closes === 1, 'onClose');
      },
    );

    it('flushes before it ends, in order with what was written', async () => {
      const { client, server } = await pair();
      const bytes = Buffer.alloc(12 * MIB);
      client.socket.pause();
      server.call(socket => {
        socket.write(bytes);
        socket.end();
        socket.write(Buffer.from('after the end'));
      });
      await pause(20);
      client.countOnly = true;
      client.socket.resume();
      await client.until(() => client.ended, 'the end');
      expect(client.receivedBytes).toBe(bytes.length);
      client.finish();
      await until(() => server.closes === 1, 'onClose');
      expect(server.cause).toBeUndefined();
    });

    it('delivers the final output to a client that is still sending', async () => {
      const { client, server } = await pair();
      server.onBytes = () => {
        server.call(socket => {
          socket.write(Buffer.from('refused'));
          socket.end();
        });
        server.onBytes = undefined;
      };
      for (let i = 0; i < 40; i++) client.send(pattern(16 * KIB));
      // A TLS socket of uWebSockets.js may close with unread input, which the client sees as a reset.
      const isReset = () => harness.losesLastBytes === true && client.socket.destroyed;
      await client.until(() => client.ended || isReset(), 'the end');
      expect(client.received.toString()).toBe('refused');
      client.finish();
      await until(() => server.closes === 1, 'onClose');
    });

    it('gives up ending when the client does not read', async () => {
      const { client, server } = await pair({ endTimeoutMs: 80 });
      client.socket.pause();
      server.call(socket => {
        socket.write(Buffer.alloc(24 * MIB));
        socket.end();
      });
      await until(() => server.closes === 1, 'onClose');
      expect(server.cause?.kind).toBe('limit');
    });

    const tags = harness.closesSlowly ? ['long'] : [];
    it('closes a client that never closes its side', { tags }, async () => {
      const { client, server, listener } = await pair({ endTimeoutMs: 80 });
      client.socket.pause();
      server.call(socket => socket.end());
      await until(() => server.closes === 1 && listener.connections === 0, 'onClose');
      expect(server.cause).toBeUndefined();
    });

    it('closes once for a client that has left', async () => {
      const { client, server, listener } = await pair();
      server.onBytes = () => {
        server.socket.end(true);
        server.socket.destroy();
      };
      client.send(pattern(2));
      await until(() => server.closes > 0 && listener.connections === 0, 'onClose');
      await client.until(() => client.ended || client.socket.destroyed, 'the end');
      expect([server.closes, server.cause, server.afterClose]).toEqual([1, undefined, 0]);
    });

    it('destroys at once', async () => {
      const { client, server, listener } = await pair();
      server.call(socket => {
        socket.write(pattern(100));
        socket.destroy();
        socket.destroy();
        expect(socket.write(pattern(10))).toBe(0);
      });
      await until(() => server.closes === 1, 'onClose');
      expect(server.cause).toBeUndefined();
      await client.until(() => client.ended || client.socket.destroyed, 'the end');
      expect(listener.connections).toBe(0);
    });

    it("carries an outbox's shared payload and own packet ids to a slow client, and ends after them", async () => {
      const { client, server } = await pair();
      const outbox = new Outbox(() => {});
      const sink = Object.assign(new Sink(), { openSocket: server.socket as ClientSocket | null });
      const payload = pattern(100_000);
      const expected = Buffer.concat(Array.from({ length: 80 }, () => payload));
      server.onDrained = () => outbox.onDrain(sink);
      for (let id = 0; id < 80; id++) {
        outbox.append(sink, payload, 0, payload.length);
        outbox.patchId(sink, payload.length - 10, id);
        expected.writeUInt16BE(id, id * payload.length + 10);
      }
      outbox.flushOne(sink);
      expect(server.socket.pendingBytes).toBeLessThan(
        ['tls', 'wss'].includes(harness.transport) ? 64 * KIB : MIB,
      );
      sink.openSocket = null;
      outbox.end(sink, server.socket, false);
      await client.untilReceived(expected.length);
      expect(client.received.equals(expected)).toBe(true);
      await until(() => client.socket.readableEnded || server.closes === 1, 'the end');
    });

    it('destroys with much pending', async () => {
      const { client, server } = await pair();
      client.socket.pause();
      server.call(socket => {
        for (let i = 0; i < 8; i++) socket.write(BLOCK);
        socket.destroy();
      });
      await until(() => server.closes === 1, 'onClose');
      expect(server.drains).toBe(0);
    });

    it('can be closed from within onData and onDrain', async () => {
      const first = await pair();
      first.server.onBytes = () => first.server.call(socket => socket.destroy());
      first.client.send(pattern(10));
      await until(() => first.server.closes === 1, 'onClose');
      const second = await pair();
      second.server.onDrained = () => second.server.call(socket => socket.destroy());
      second.client.countOnly = true;
      second.server.call(socket => socket.write(Buffer.alloc(24 * MIB)));
      await until(() => second.server.closes === 1, 'onClose');
    });

    it('can be written to, paused, ended and destroyed from within the acceptor', async () => {
      const actions: ((socket: ClientSocket) => void)[] = [
        socket => socket.write(Buffer.from('hello')),
        socket => socket.pause(),
        socket => {
          socket.write(Buffer.from('hello'));
          socket.end();
        },
        socket => socket.destroy(),
      ];
      const listener = await listen({}, socket => {
        const recorder = new Recorder(socket);
        const action = actions[recorders.length]!;
        recorders.push(recorder);
        recorder.call(action);
        return recorder;
      });
      const greeted = await connect(listener.port);
      await greeted.untilReceived(5);
      const held = await connect(listener.port);
      held.send(pattern(100));
      await pause(30);
      expect(recorders[1]!.receivedBytes).toBe(0);
      recorders[1]!.call(socket => socket.resume());
      await until(() => recorders[1]!.receivedBytes === 100, 'what was held');
      const refused = await connect(listener.port);
      await refused.until(() => refused.ended, 'the end');
      expect(refused.received.toString()).toBe('hello');
      refused.finish();
      await connect(listener.port).catch(() => undefined);
      await until(() => recorders[3]?.closes === 1, 'onClose');
    });

    it('reports an orderly close by the client', async () => {
      const { client, server } = await pair();
      client.send(pattern(100));
      client.finish();
      await until(() => server.closes === 1, 'onClose');
      expect(server.receivedBytes).toBe(100);
      expect(server.cause).toBeUndefined();
    });

    it('reports a reset by the client', async () => {
      const { client, server } = await pair();
      resetConnection(client);
      await until(() => server.closes === 1, 'onClose');
      expect(server.cause).toEqual({ kind: 'error', code: harness.resetCode });
    });

    it('survives a reset while much is pending', async () => {
      const { client, server } = await pair();
      client.socket.pause();
      for (let i = 0; i < 16; i++) server.call(socket => socket.write(BLOCK));
      resetConnection(client);
      await until(() => server.closes === 1, 'onClose');
      expect(server.cause?.kind).toBe('error');
      expect(server.drains).toBe(0);
    });

    it.runIf(harness.halfClose)('sends what is pending to a client that has closed its side', async () => {
      const { client, server } = await pair();
      client.socket.pause();
      for (let i = 0; i < 12; i++) server.call(socket => socket.write(BLOCK));
      client.finish();
      await pause(20);
      client.countOnly = true;
      client.socket.resume();
      await client.untilReceived(12 * MIB);
      await until(() => server.closes === 1, 'onClose');
      expect(server.cause).toBeUndefined();
    });

    it('serves many connections at once', async () => {
      const count = Math.min(cases(20), 200);
      const listener = await listen({}, socket => {
        const recorder = new Recorder(socket);
        recorder.onBytes = chunk => recorder.call(to => to.write(chunk));
        recorders.push(recorder);
        return recorder;
      });
      const many = await Promise.all(Array.from({ length: count }, () => connect(listener.port)));
      await until(() => listener.connections === count, 'all connections');
      for (const [i, client] of many.entries()) client.send(pattern(500 + i, i));
      await Promise.all(many.map((client, i) => client.untilReceived(500 + i)));
      for (const [i, client] of many.entries())
        expect(client.received.equals(pattern(500 + i, i))).toBe(true);
      for (const client of many) client.finish();
      await until(() => listener.connections === 0, 'all to go');
      expect(listener.counters.accepted).toBe(count);
    });

    it('refuses connections above its limit, and takes them again below', async () => {
      const listener = await listen({ connectionsMax: 2 });
      const first = await connect(listener.port);
      await connect(listener.port);
      await until(() => recorders.length === 2, 'two peers');
      const third = await connect(listener.port);
      await until(() => recorders.length === 3, 'the peer to be refused');
      const fourth = await harness.connect(listener.port).catch(() => undefined);
      await fourth?.until(() => fourth.ended || fourth.socket.destroyed, 'the refusal');
      fourth?.socket.destroy();
      await until(() => listener.counters.refusedAtLimit === 1, 'the count');
      expect(recorders.map(({ socket }) => socket.admitted)).toEqual([true, true, false]);
      first.finish();
      third.finish();
      await until(() => listener.connections === 1, 'two to go');
      await connect(listener.port);
      await until(() => recorders.length === 4, 'a fourth peer');
      expect(recorders[3]!.socket.admitted).toBe(true);
    });

    it('stops accepting on close, and leaves what is connected alone', async () => {
      const { client, server, listener } = await pair();
      await listener.close();
      await listener.close();
      await expect(harness.connect(listener.port)).rejects.toThrow();
      client.send(Buffer.from('still here'));
      await until(() => server.receivedBytes === 10, 'bytes after close');
      server.call(socket => socket.write(Buffer.from('yes')));
      await client.untilReceived(3);
    });

    it('destroys all connections, and resolves after their onClose', async () => {
      const { listener } = await pair();
      await connect(listener.port);
      await connect(listener.port);
      await until(() => recorders.length === 3, 'three peers');
      await listener.destroy();
      expect(recorders.map(recorder => recorder.closes)).toEqual([1, 1, 1]);
      expect(listener.connections).toBe(0);
      await listener.destroy();
      await listener.close();
    });

    it('can be opened again on the same port at once', async () => {
      const { listener } = await pair();
      await listener.destroy();
      await pair({ port: listener.port });
    });

    it('says which address is in use', async () => {
      const listener = await listen();
      await expect(listen({ port: listener.port })).rejects.toMatchObject({
        code: 'SHOAL_LISTEN_IN_USE',
        message: expect.stringContaining(`127.0.0.1:${listener.port}`),
      });
    });

    it.runIf(harness.sharesDescriptor)('shares a port, each listener with its own descriptor', async () => {
      const shared = (await openSharedPort('test', '127.0.0.1', 0))!;
      try {
        const fds = [shared.descriptor(), shared.descriptor()];
        expect(new Set(fds).size).toBe(2);
        const first = await listen({ port: shared.port, fd: fds[0] });
        const second = await listen({ port: shared.port, fd: fds[1] });
        expect([first.port, second.port]).toEqual([shared.port, shared.port]);
        for (let i = 0; i < 10; i++) await connect(shared.port);
        await until(() => first.connections + second.connections === 10, 'ten connections');
        await first.destroy();
        const before = second.counters.accepted;
        for (let i = 0; i < 10; i++) await connect(shared.port);
        await until(() => second.counters.accepted === before + 10, 'the second to take them all');
      } finally {
        await shared.close();
      }
    });
  });
}

function resetConnection(client: ByteClient): void {
  // A TLS socket cannot reset; the one beneath it can, and so ends both.
  const raw = (client.socket as { _parent?: unknown })._parent ?? client.socket;
  (raw as ByteClient['socket']).resetAndDestroy();
  client.socket.destroy();
}
