/** Faults that wait for the milliseconds in which they hurt. Left to chance they hardly ever meet those. */
import type { Client } from './client.js';
import { cutOff, reshape, startAgain } from './faults.js';
import type { StoreNode } from './node.js';
import type { SessionWorld } from './world.js';

/** Of the moments of each kind, so many are used. */
const CHANCE = { published: 0.12, will: 0.3 };

/** While the steps of a message are under way. */
function soon({ time, random, link }: SessionWorld, strike: () => void): void {
  time.after(random.between(0, 1) ** 2 * (3 + 12 * link.delayMs), strike);
}

function knockOut(world: SessionWorld, store: StoreNode): void {
  if (!store.node.isUp) return;
  store.crash();
  startAgain(world, store, world.random.between(1, 2000));
}

/** The client has just sent messages. */
export function ambushPublisher(world: SessionWorld, client: Client): void {
  const { random, time } = world;
  if (!random.chance(CHANCE.published)) return;
  const link = client.link!;
  const draw = random.fraction();
  if (draw < 0.1) return soon(world, () => knockOut(world, link.at));
  if (draw < 0.35) return soon(world, () => link.break());
  if (draw < 0.7) {
    // Its node goes on with them when the client has long sent them again elsewhere.
    const forMs = random.between(500, 2500);
    soon(world, () => cutOff(world, link.at, random.pick(['mute', 'deaf']), forMs));
    if (random.chance(0.6)) time.after(random.between(20, 300), () => link.break());
  }
  // Ranges change under them, once or several times.
  if (world.settings.reshapeMs === 0) return;
  for (let left = 1 + random.below(3); left > 0; left--)
    time.after(random.pick([0, random.between(0, 500)]), () => reshape(world));
}

/** A will has just reached a client, and the node that publishes it has not yet said that it is done. */
export function ambushWill(world: SessionWorld): void {
  const { random, stores } = world;
  const publisher = stores.find(({ node, ranges }) => node.isUp && ranges.inbox.proposer.leadsFirst);
  if (publisher === undefined || !random.chance(CHANCE.will)) return;
  if (random.chance(0.5)) knockOut(world, publisher);
  else cutOff(world, publisher, 'mute', random.between(2000, 5000));
}
