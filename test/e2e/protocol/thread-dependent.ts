import { describe, it } from 'vitest';
import { brokerOf, expectPrograms } from '../../model/model.js';
import { cases } from '../../seed.js';
import type { Broker } from '../broker.js';
import { rotate } from '../rotation.js';
import { expirySuite } from './expiry-suite.js';
import { orderingSuite } from './ordering-suite.js';
import { restartSuite } from './restart-suite.js';
import { sessionSuite } from './session-suite.js';
import { sharedSubscriptionSuite } from './shared-subscription-suite.js';
import { takeoverSuite } from './takeover-suite.js';

/** Returns the suites that run both with one mqtt thread and with three. CI runs each slow one with only one count. */
export function threadDependentSuites(threads: 1 | 3): Record<string, (broker: Broker) => void> {
  const tierOf = (name: string) => new Map(rotate(name, [1, 3])).get(threads)!;
  const restarts = new Map(rotate('restart', ['stop 1', 'stop 3', 'kill 1', 'kill 3']));
  return {
    takeover: takeoverSuite,
    ordering: broker => describe('of long streams', tierOf('ordering'), () => orderingSuite(broker)),
    session: sessionSuite,
    'shared subscriptions': sharedSubscriptionSuite,
    'generated programs': broker =>
      it('behave like the model', () => expectPrograms(brokerOf(broker), `shared ${threads}`, cases(4))),
    expiry: broker => describe.concurrent('in real time', tierOf('expiry'), () => expirySuite(broker)),
    restart: broker => restartSuite(broker, test => restarts.get(`${test} ${threads}`)!),
  };
}
