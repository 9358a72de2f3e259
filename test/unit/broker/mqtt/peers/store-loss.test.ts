import { expect, it, onTestFinished } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { MODULE } from '../../../../../src/common/contract/hosts.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

it('the loss of a backend is named to stored sessions, and a clean QoS 1 publisher does not notice it', () => {
  const broker = new Broker({ shards: 1 });
  onTestFinished(() => broker.close());
  const subscriber = broker.connect({ clientId: 'stored', version: 5, clean: false, expiry: 60 });
  subscriber.subscribe('t', { qos: 1 });
  const publisher = broker.connect({ version: 5 });
  broker.hold(broker.storePeer);
  publisher.sendPublish('t', 'x', { qos: 1 });
  broker.pump();
  const frame = Buffer.of(OP.BACKEND_LOST, 1, 0, 0, 0, MODULE.INBOX);
  broker.shards[0].onFrame(broker.storePeer, frame, 0, frame.length);
  broker.release(broker.storePeer);
  broker.pump();
  expect(subscriber.take('disconnect').properties.reasonString).toContain(
    'the node that stores the sessions',
  );
  publisher.take('puback', { reasonCode: 0 });
  expect(publisher.closed).toBe(false);
});
