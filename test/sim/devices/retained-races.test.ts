/** Races of a SUBSCRIBE with retained messages from another node. All times are virtual. */
import { expect, it } from 'vitest';
import { connect, cutAllClients } from '../../support/e2e/client/client.js';
import { targetOf } from '../../support/sim/devices/wire.js';
import { DeviceWorld } from '../../support/sim/devices/world.js';

const LINK_MS = 5;

// With `queueQos0`, a returning session holds its live copies back for several round trips, and its SUBSCRIBE waits for them.
it('sends a new subscription the retained message that its session has just got for a shared group', async () => {
  const world = new DeviceWorld(1, 3, LINK_MS, { features: { queueQos0: true } }).form();
  const { clock, nodes } = world;
  const race = async (offsetMs: number) => {
    const topic = `race/${offsetMs}`;
    const session = { clientId: `member ${offsetMs}`, version: 5, clean: false, expiry: 60 } as const;
    const publisher = await connect(targetOf(nodes[0]!), { clientId: `publisher ${offsetMs}` });
    const first = await connect(targetOf(nodes[1]!), session);
    await first.subscribe(`$share/crew/${topic}`, { id: 1 });
    await first.disconnect();
    await clock.sleep(1000);
    const member = await connect(targetOf(nodes[1]!), session);
    await Promise.all([
      member.subscribe(topic, { id: 2 }),
      clock.sleep(offsetMs).then(() => publisher.publish(topic, 'value', { qos: 1, retain: true })),
    ]);
    await clock.sleep(1000);
    const ids = (await member.receiveRest()).map(({ properties }) => properties?.subscriptionIdentifier);
    expect(ids.sort(), `with a PUBLISH after ${offsetMs} ms`).toEqual([1, 2]);
  };
  try {
    for (let offsetMs = 0; offsetMs <= 8 * LINK_MS; offsetMs += LINK_MS) await clock.drive(race(offsetMs));
  } finally {
    cutAllClients();
  }
});
