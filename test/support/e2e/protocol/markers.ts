/** Helpers that turn questions about time and absence into questions about the order of events. */
import { connect, type TestClient, unique } from '../client/client.js';
import type { Target } from '../client/wire.js';

/**
 * Starts a timer on the broker's own clock, in the form of a retained message that expires after `seconds`. The returned
 * function fails unless the message has expired, so it shows that another event did not come too early.
 */
export async function startTimer(broker: Target, seconds: number): Promise<() => Promise<void>> {
  const topic = unique('timer');
  const publisher = await connect(broker, { version: 5 });
  await publisher.publish(topic, 'running', {
    qos: 1,
    retain: true,
    properties: { messageExpiryInterval: seconds },
  });
  await publisher.disconnect();
  return async () => {
    const reader = await connect(broker);
    await reader.subscribe(topic, { qos: 1 });
    await reader.expectNoMoreRetained();
    await reader.disconnect();
  };
}

/** Expects that the next message to `watcher` is the will of a new client, and so that no earlier will is on its way. */
export async function expectNoWill(
  broker: Target,
  watcher: TestClient,
  topic: string,
  delaySeconds = 0,
): Promise<void> {
  const will = { topic, payload: 'marker', qos: 1, properties: { willDelayInterval: delaySeconds } } as const;
  const client = await connect(broker, { version: 5, expiry: delaySeconds === 0 ? 0 : 600, will });
  client.drop();
  await watcher.receive({ payload: 'marker' });
  await watcher.expectNoMore();
}
