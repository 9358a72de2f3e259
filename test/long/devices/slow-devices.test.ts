import { connect as dial } from 'node:net';
import { Duplex, Writable } from 'node:stream';
import { connect as secure } from 'node:tls';
import { generate } from 'mqtt-packet';
import { describe, expect, it } from 'vitest';
import { useBroker } from '../../support/e2e/broker.js';
import { connect, sleep, unique } from '../../support/e2e/client/client.js';
import { UPGRADE } from '../../support/unit/broker/transport/io/tls/tls-visit.js';

const KEEP_ALIVE_SECONDS = 4;
const PAYLOAD_BYTES = 4000;
const PIECE_BYTES = 100;

/** Puts bytes into a client's WebSocket frame with a mask of zeroes. */
function frame(bytes: Buffer): Buffer {
  const length = bytes.length < 126 ? [0x80 | bytes.length] : [0xfe, bytes.length >> 8, bytes.length & 255];
  return Buffer.concat([Buffer.of(0x82, ...length, 0, 0, 0, 0), bytes]);
}

describe.concurrent('a slow link', () => {
  const broker = useBroker({
    transports: ['tcp', 'tls', 'ws', 'wss'],
    set: { 'listeners.ws.library': 'ws', 'listeners.wss.library': 'ws' },
  });

  it.for(['tcp', 'tls', 'ws', 'wss'] as const)(
    'carries a message that takes three keep-alives, and its silence then ends the connection (%s)',
    async (transport, { onTestFinished }) => {
      const topic = unique('t');
      const watcher = await connect(broker);
      await watcher.subscribe(topic);
      const raw = dial(broker.ports[transport]!, broker.host).setNoDelay();
      onTestFinished(() => void raw.destroy());
      let isSlow = false;
      const up = new Writable({
        async write(bytes: Buffer, _encoding, done) {
          for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
            raw.write(bytes.subarray(at, at + PIECE_BYTES));
            if (isSlow) await sleep((3000 * KEEP_ALIVE_SECONDS * PIECE_BYTES) / PAYLOAD_BYTES);
          }
          done();
        },
      });
      const link = Duplex.from({ readable: raw, writable: up }).on('error', () => {});
      const isSecure = transport === 'tls' || transport === 'wss';
      const socket = isSecure ? secure({ socket: link, ca: broker.ca, servername: 'localhost' }) : link;
      socket.on('error', () => {});
      const isWeb = transport.startsWith('ws');
      const send = (bytes: Buffer) => socket.write(isWeb ? frame(bytes) : bytes);
      const answer = () => new Promise(resolve => socket.once('data', resolve));
      if (isWeb) {
        socket.write(UPGRADE);
        await answer();
      }
      const will = { topic, payload: Buffer.from('gone') };
      send(generate({ cmd: 'connect', clientId: unique('c'), keepalive: KEEP_ALIVE_SECONDS, will }));
      await answer();
      isSlow = true;
      const payload = 'x'.repeat(PAYLOAD_BYTES);
      send(generate({ cmd: 'publish', topic, payload, qos: 0, dup: false, retain: false }));
      expect(String((await watcher.receive()).payload)).toBe(payload);
      expect(String((await watcher.receive()).payload)).toBe('gone');
    },
  );
});
