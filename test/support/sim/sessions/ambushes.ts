/**
 * Faults that are timed for the few milliseconds in which they do harm. Random faults hardly ever hit those moments.
 */
import type { Sessions } from '../../../../src/storage/inbox/state/sessions.js';
import type { Client } from './client.js';
import { cutOff, reshape, startAgain } from './faults.js';
import type { StoreNode } from './node.js';
import type { SessionWorld } from './world.js';

/** The probability of an ambush at each kind of moment. */
const CHANCE = { published: 0.12, will: 0.3, returned: 0.1, due: 0.2 };

/** Calls `strike` while the steps of a message are still in flight. */
function soon({ time, random, link }: SessionWorld, strike: () => void): void {
  time.after(random.between(0, 1) ** 2 * (3 + 12 * link.delayMs), strike);
}

function knockOut(world: SessionWorld, store: StoreNode): void {
  if (!store.node.isUp) return;
  store.crash();
  startAgain(world, store, world.random.between(1, 2000));
}

/** May inject a fault just after the client has published. */
export function ambushPublisher(world: SessionWorld, client: Client): void {
  const { random, time } = world;
  if (!random.chance(CHANCE.published)) return;
  const link = client.link!;
  const draw = random.fraction();
  if (draw < 0.1) return soon(world, () => knockOut(world, link.at));
  if (draw < 0.35) return soon(world, () => link.break());
  if (draw < 0.7) {
    // The node is cut off, and continues with the messages long after the client has resent them to another node.
    const forMs = random.between(500, 2500);
    soon(world, () => cutOff(world, link.at, random.pick(['mute', 'deaf']), forMs));
    if (random.chance(0.6)) time.after(random.between(20, 300), () => link.break());
  }
  // Ranges split or merge while the messages are in flight, once or several times.
  if (world.settings.reshapeMs === 0) return;
  for (let left = 1 + random.below(3); left > 0; left--)
    time.after(random.pick([0, random.between(0, 500)]), () => reshape(world));
}

/**
 * May inject a fault after a will has reached a client, but before the publishing node has recorded that it is done.
 */
export function ambushWill(world: SessionWorld): void {
  ambushLeader(world, CHANCE.will, ({ firedWills }) => firedWills.size > 0);
}

/** May inject a fault just after a message was returned to its group, while a leader hands it over. */
export function ambushReturn(world: SessionWorld): void {
  soon(world, () => {
    if (world.isInTrouble && world.stores.every(({ node }) => node.isUp))
      ambushLeader(world, CHANCE.returned, ({ groupMessages }) => groupMessages.returners.size > 0);
  });
}

/** May inject a fault after a delayed message has reached a client, but before it is deleted. */
export function ambushDue(world: SessionWorld): void {
  if (world.stores.every(({ node }) => node.isUp))
    ambushLeader(world, CHANCE.due, ({ delayed }) => delayed.totals.size > 0);
}

function ambushLeader(
  world: SessionWorld,
  chance: number,
  isPublishing: (sessions: Sessions) => boolean,
): void {
  const { random, stores } = world;
  const publisher = stores.find(
    ({ node, ranges }) =>
      node.isUp &&
      isPublishing(ranges.inbox.memory) &&
      ranges.inbox.proposer.directory.replicas.some(({ isLeader }) => isLeader),
  );
  if (publisher === undefined || !random.chance(chance)) return;
  if (random.chance(0.5)) knockOut(world, publisher);
  else cutOff(world, publisher, 'mute', random.between(2000, 5000));
}
