import { ownLimits } from '../../../../../../src/common/base/queue-limits.js';
import type { Broker } from '../harness.js';
import type { TestClient } from '../test-client.js';

/** Returns the session of a sink or a queue with `whenFull: wait`, which holds two messages of a topic. */
export function openWaitingOwner(broker: Broker, clientId: string, group?: string, topic = 't'): TestClient {
  const name = { tenant: 'default', clientId };
  const owner = broker.socket();
  Object.assign(owner.socket, {
    bridge: { ...name, ...ownLimits({ queueMessagesMax: 2, whenFull: 'wait' }) },
  });
  owner.sendConnect({ clientId, expiry: 600 });
  broker.pump();
  owner.take('connack');
  owner.subscribe(topic, { qos: 1 });
  broker.shards[0].dispatcher.taps.set(clientId, [
    { ...name, filters: [topic], storesQos0: true, waitsWhenFull: true, group },
  ]);
  return owner;
}
