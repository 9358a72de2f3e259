/**
 * Plays the panels of a shared topic on one build, and the subscriber that watches them. They belong to the
 * default tenant.
 */
import { until } from '../../../e2e/deadline.js';
import type { Clients, Role } from './clients.js';
import type { Deployment } from './deployment.js';
import type { SharedTopic } from './scene.js';
import type { SceneClient } from './scene-client.js';

/** The watcher stays connected. Its stream has the name of the topic. */
export async function playPanels(
  shared: SharedTopic,
  { brokers }: Deployment,
  clients: Clients,
): Promise<void> {
  const { name: topic, version, qos, isPersistent, acts } = shared;
  const connect = async (name: string, node: number, role: Role) => {
    const client = await clients.connect(name, brokers[node % brokers.length], {
      version,
      isPersistent,
      ...role,
    });
    if (client === undefined) throw new Error(`${name} was refused`);
    return client;
  };
  const arrival = (payload: string) =>
    until(`"${payload}" arrives on ${topic}`, () => clients.copiesOf(topic).includes(payload));
  const watcher = await connect(`watcher of ${topic}`, 0, { streamOf: () => topic });
  await watcher.subscribe(topic, qos);
  const panels = new Map<number, { client: SceneClient; will: string }>();
  for (const [at, [number, act]] of acts.entries()) {
    if (!panels.has(number)) {
      const will = { topic, payload: `will ${at}`, qos, retain: true };
      const client = await connect(`connection ${at} for ${topic}`, number, {
        clientId: `panel ${number} of ${topic}`,
        will,
      });
      panels.set(number, { client, will: will.payload });
    }
    const { client, will } = panels.get(number)!;
    if (act === 'command' || act === 'note') {
      const payload = `${act === 'command' ? 'run' : 'note'} ${at}`;
      client.publish(topic, payload, qos, act === 'command');
      await Promise.all([client.answered(), arrival(payload)]);
      continue;
    }
    panels.delete(number);
    if (act === 'leave') await client.disconnect();
    else {
      client.drop();
      await arrival(will);
    }
  }
  for (const { client } of panels.values()) await client.disconnect();
}
