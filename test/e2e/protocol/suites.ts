import { describe, it } from 'vitest';
import type { Broker } from '../../support/e2e/broker.js';
import { SLOW } from '../../support/e2e/tiers.js';
import { brokerOf, expectPrograms } from '../../support/model/model.js';
import { cases } from '../../support/seed.js';
import { apiSuite } from './api-suite.js';
import { connectSuite } from './connect-suite.js';
import { expirySuite } from './expiry-suite.js';
import { malformedSuite } from './malformed-suite.js';
import { orderingSuite } from './ordering-suite.js';
import { publishSuite } from './publish-suite.js';
import { realClientsSuite } from './real-clients-suite.js';
import { restartSuite } from './restart-suite.js';
import { retainedSuite } from './retained-suite.js';
import { sessionSuite } from './session-suite.js';
import { sharedSubscriptionSuite } from './shared-subscription-suite.js';
import { subscribeSuite } from './subscribe-suite.js';
import { takeoverSuite } from './takeover-suite.js';
import { tlsSuite } from './tls-suite.js';
import { webSocketSuite } from './websocket-suite.js';

/** Returns the suites that run both with one mqtt thread and with several. */
export function protocolSuites(threads: 'one' | 'several'): Record<string, (broker: Broker) => void> {
  return {
    connect: connectSuite,
    publish: publishSuite,
    subscribe: subscribeSuite,
    retained: retainedSuite,
    malformed: malformedSuite,
    TLS: tlsSuite,
    WebSocket: webSocketSuite,
    API: apiSuite,
    'real clients': realClientsSuite,
    takeover: takeoverSuite,
    ordering: broker => describe('of long streams', SLOW, () => orderingSuite(broker)),
    session: sessionSuite,
    'shared subscriptions': sharedSubscriptionSuite,
    'generated programs': broker =>
      it('behave like the model', () => expectPrograms(brokerOf(broker), `shared ${threads}`, cases(4))),
    expiry: broker => describe.concurrent('in real time', SLOW, () => expirySuite(broker)),
    restart: restartSuite,
  };
}
