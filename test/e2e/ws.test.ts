/** The choice of the WebSocket library. protocol.test.ts has the protocol. */
import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';
import { Broker, useBrokers } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';

const STAND_IN = fileURLToPath(new URL('../support/e2e/uws-stand-in.cjs', import.meta.url));
const brokers = useBrokers();

it.each([
  ['missing', undefined],
  ['broken', expect.stringMatching(/^uWebSockets.js does not load here: .*GLIBC_2.38/)],
])(
  'a listener uses ws if uWebSockets.js is %s, and logs a reason only if that is installed',
  async (UWS, reason) => {
    const broker = new Broker({
      transports: ['tcp', 'ws'],
      set: { 'threads.mqtt': 1, 'log.level': 'info' },
      env: { NODE_OPTIONS: `--require ${STAND_IN}`, UWS },
    });
    brokers.push(broker);
    await broker.start();
    await (await connect(broker, { transport: 'ws' })).ping();
    const entry = JSON.parse(/\{.*WebSockets are served.*/.exec(broker.log())![0]);
    expect([entry.library, entry.reason]).toEqual(['ws', reason]);
  },
);
