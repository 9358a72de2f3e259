import { describe, expect, it } from 'vitest';
import { useBroker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { TRANSPORTS } from '../../support/e2e/client/wire.js';
import { eventually } from '../../support/e2e/deadline.js';
import { lacksProc } from '../../support/requirements.js';
import { hasKeepAliveTimer } from '../../support/unit/broker/transport/io/keep-alive-timer.js';

// test/unit/broker/transport/io/silence.test.ts has the pings of uWebSockets.js.
describe.skipIf(lacksProc())('probeAllClients', () => {
  const broker = useBroker({
    transports: TRANSPORTS,
    set: {
      'limits.idleProbeSeconds': 1,
      'listeners.ws.library': 'ws',
      'listeners.wss.library': 'ws',
      ...Object.fromEntries(TRANSPORTS.map(name => [`listeners.${name}.probeAllClients`, true])),
    },
  });

  it.each(TRANSPORTS)('probes a silent client that has a keep-alive on %s', async transport => {
    const device = await connect(broker, { transport, version: 4, keepalive: 1200 });
    await eventually(() => expect(hasKeepAliveTimer(broker.ports[transport]!)).toBe(true));
    await device.ping();
  });
});
