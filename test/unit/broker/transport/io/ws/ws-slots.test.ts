import { connect as dial, type Socket } from 'node:net';
import { afterAll, afterEach, describe, expect, it } from 'vitest';
import type { Admission } from '../../../../../../src/broker/mqtt/connection/admission.js';
import { listenWs } from '../../../../../../src/broker/transport/io/ws/ws.js';
import type { Listener } from '../../../../../../src/broker/transport/transport.js';
import { makeCertificates, removeCertificates } from '../../../../../support/e2e/certificates.js';
import { connectBytes } from '../../../../../support/unit/broker/transport/io/byte-client.js';
import { slotsFor, wsOptions } from '../../../../../support/unit/broker/transport/io/options.js';
import { Recorder, until } from '../../transport.contract.js';

const certificates = makeCertificates();
afterAll(() => removeCertificates(certificates));
const files = { keyFile: certificates.keyFile, certificateFile: certificates.certFile };

describe.each([
  ['ws', undefined],
  ['wss', files],
])('slots of %s', (transport, tls) => {
  let listener: Listener;
  let slots: Admission;
  let recorders: Recorder[] = [];
  const sockets: Socket[] = [];

  const open = async (connectionsMax: number) => {
    recorders = [];
    slots = slotsFor(connectionsMax);
    listener = await listenWs({ ...wsOptions(), slots, tls }, socket => {
      const recorder = new Recorder(socket);
      recorders.push(recorder);
      return recorder;
    });
  };
  /** A connection that says nothing of HTTP. */
  const raw = (): Socket => {
    const socket = dial(listener.port, '127.0.0.1').on('error', () => {});
    sockets.push(socket);
    return socket;
  };
  const upgraded = async () => {
    const secure = transport === 'wss' ? { tls: { ca: certificates.ca } } : {};
    const client = await connectBytes({ webSocket: true, port: listener.port, ...secure });
    sockets.push(client.socket);
    return client;
  };

  afterEach(async () => {
    await listener.destroy();
    expect(slots.taken, 'slots taken when all is closed').toBe(0);
    for (const socket of sockets.splice(0)) socket.destroy();
  });

  it('are taken by sockets that never become WebSockets, and given back', async () => {
    await open(2);
    const silent = [raw(), raw()];
    await until(() => slots.taken === 2, 'two slots taken');
    let closed = 0;
    const more = [raw(), raw(), raw()].map(socket => socket.on('close', () => closed++));
    await until(() => closed === 2 && listener.counters.refusedAtLimit === 2, 'two to be closed unheard');
    for (const socket of [...silent, ...more]) socket.destroy();
    await until(() => slots.taken === 0, 'the slots to be free');
    const client = await upgraded();
    expect([slots.taken, recorders[0]!.socket.admitted]).toEqual([1, true]);
    client.finish();
    await until(() => slots.taken === 0, 'its slot to be free');
    expect(slots.take(), 'nobody is being refused any more').toBe(1);
    expect([slots.take(), slots.take()]).toEqual([1, 2]);
    slots.release(2);
    slots.release(1);
    slots.release(1);
  });

  it('are given back by those that are refused an upgrade', async () => {
    await open(5);
    const secure = transport === 'wss' ? { tls: { ca: certificates.ca } } : {};
    const options = { webSocket: true, port: listener.port, protocols: 'chat', ...secure };
    for (let i = 0; i < 10; i++) await expect(connectBytes(options)).rejects.toMatchObject({ status: 400 });
    await until(() => slots.taken === 0, 'the slots to be free');
    expect(listener.counters.refusedAtLimit).toBe(0);
  });

  it('are given back when the listener is destroyed with sockets of every kind open', async () => {
    await open(3);
    await upgraded();
    raw();
    raw();
    raw();
    await until(() => slots.taken === 3, 'all slots taken');
  });
});
