import { describe, expect, it } from 'vitest';
import { Link, type LinkClient } from '../../support/sim/sessions/link.js';
import { RULES, SessionWorld } from '../../support/sim/sessions/world.js';

/** Connects a client to one node, and lets a CONNECT of the same client at another node take its session. */
function takeSession(isAbandoned: boolean): Link {
  const world = new SessionWorld(1, { stores: 2, clients: 0, rules: RULES, tuning: {}, keepsClients: true });
  const { stores, time } = world;
  for (const store of stores) store.start();
  time.run(10_000);
  const client: LinkClient = {
    id: 'c',
    link: undefined,
    abandoned: new Set(),
    packet(link, { kind }) {
      if (kind === 'connack') this.link ??= link;
    },
  };
  // With these draws, a packet takes the shortest time, and a node notices a break only by the keep-alive.
  const random = { between: (min: number) => min, chance: () => true };
  const [kept, other] = stores.map(store => new Link(client, store, random));
  const connect = { kind: 'connect', clean: false, expiry: 60 } as const;
  kept.up(connect);
  time.run(2_000);
  expect(client.link).toBe(kept);
  other.at.node.pause();
  other.up(connect);
  time.run(10);
  if (isAbandoned) other.break();
  other.at.node.resume();
  time.run(2_000);
  return kept;
}

describe('the checker of disconnections', { tags: 'long' }, () => {
  it('lets only an abandoned CONNECT at another node take a session', () => {
    expect(takeSession(true).isBroken).toBe(true);
    expect(() => takeSession(false)).toThrow('is disconnected although its node is well');
  });
});
