/** Runs the protocol suites on one broker with a single mqtt thread. Select one suite with `-t`, for example `-t retained`. */
import { describeSuites, useBroker } from './broker.js';
import { TRANSPORTS } from './client/wire.js';
import { apiSuite } from './protocol/api-suite.js';
import { connectSuite } from './protocol/connect-suite.js';
import { malformedSuite } from './protocol/malformed-suite.js';
import { publishSuite } from './protocol/publish-suite.js';
import { realClientsSuite } from './protocol/real-clients-suite.js';
import { retainedSuite } from './protocol/retained-suite.js';
import { subscribeSuite } from './protocol/subscribe-suite.js';
import { threadDependentSuites } from './protocol/thread-dependent.js';
import { tlsSuite } from './protocol/tls-suite.js';
import { webSocketSuite } from './protocol/websocket-suite.js';

describeSuites(useBroker({ transports: TRANSPORTS, set: { 'threads.mqtt': 1 } }), {
  connect: connectSuite,
  publish: publishSuite,
  subscribe: subscribeSuite,
  retained: retainedSuite,
  malformed: malformedSuite,
  TLS: tlsSuite,
  WebSocket: webSocketSuite,
  API: apiSuite,
  'real clients': realClientsSuite,
  ...threadDependentSuites(1),
});
