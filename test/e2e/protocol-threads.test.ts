/** Runs the protocol suites in which clients of different threads meet, on one broker with three mqtt threads. */
import { describeSuites, useBroker } from './broker.js';
import { TRANSPORTS } from './client/wire.js';
import { conformanceSuite } from './protocol/conformance-suite.js';
import { threadDependentSuites } from './protocol/thread-dependent.js';
import { willSuite } from './protocol/will-suite.js';

// The conformance suite goes beyond both limits.
const set = {
  'threads.mqtt': 3,
  'limits.packetBytesMax': 1_000_000,
  'limits.connectionBufferBytesMax': 65_536,
};

describeSuites(useBroker({ transports: TRANSPORTS, set }), {
  conformance: conformanceSuite,
  will: willSuite,
  ...threadDependentSuites(3),
});
