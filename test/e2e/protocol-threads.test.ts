/** Runs the protocol suites on one broker with the threads of eight cores. */
import { describeSuites, useBroker } from '../support/e2e/broker.js';
import { TRANSPORTS } from '../support/e2e/client/wire.js';
import { usualShape } from '../support/e2e/shapes.js';
import { conformanceSuite } from './protocol/conformance-suite.js';
import { protocolSuites } from './protocol/suites.js';
import { willSuite } from './protocol/will-suite.js';

// The conformance suite goes beyond both limits.
const set = {
  'limits.packetBytesMax': 1_000_000,
  'limits.connectionBufferBytesMax': 65_536,
  'limits.burstBytesMax': 0,
};

describeSuites(useBroker({ transports: TRANSPORTS, set, shape: usualShape(8) }), {
  conformance: conformanceSuite,
  will: willSuite,
  ...protocolSuites('several'),
});
