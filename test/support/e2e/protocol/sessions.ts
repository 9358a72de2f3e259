import { type ConnectOptions, connect, type TestClient, type Version } from '../client/client.js';
import type { Target } from '../client/wire.js';

/** Connects to a persistent session, with MQTT 5 unless `options` names another version. */
export function resume(broker: Target, clientId: string, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(broker, { version: 5, clientId, clean: false, expiry: 600, ...options });
}

/** Leaves an offline session with one subscription. */
export async function offline(
  broker: Target,
  clientId: string,
  topic: string,
  version: Version = 5,
  qos: 0 | 1 | 2 = 2,
): Promise<void> {
  const client = await resume(broker, clientId, { version });
  await client.subscribe(topic, { qos });
  await client.disconnect();
}

/** Returns a client that receives the wills published to `topic` with their own QoS and retain flag. */
export async function watcher(broker: Target, topic: string): Promise<TestClient> {
  const client = await connect(broker, { version: 5 });
  // A message that is retained while the lookup for this subscription runs would arrive twice.
  await client.subscribe(topic, { qos: 2, rap: true, rh: 2 });
  return client;
}

export function delayedWill(topic: string, seconds: number): NonNullable<ConnectOptions['will']> {
  return { topic, payload: 'late', qos: 1, properties: { willDelayInterval: seconds } };
}
