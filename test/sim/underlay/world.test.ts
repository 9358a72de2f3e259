import { describe, expect, it, vi } from 'vitest';
import { up } from '../../support/sim/underlay/story.js';
import { Cluster } from '../../support/sim/underlay/world.js';

describe('a simulated host', () => {
  it('splits a datagram that is larger than its estimate', () => {
    const cluster = new Cluster({ seed: 1, hosts: 2, isEncoded: true });
    up(cluster);
    const [sender, receiver] = cluster.seats.map(({ host }) => host!.machine);
    // The estimate allows for a claim of only three key spaces.
    const keySpaces = Array.from({ length: 16 }, (_, name) => ({ name, keySpaceId: 1, isWritten: true }));
    vi.spyOn(sender, 'claim').mockReturnValue({ store: 1, keySpaces, hasYielded: false });
    const receive = vi.spyOn(receiver, 'receive');
    const message = { kind: 'payload', channel: 'c', bytes: new Uint8Array(455) } as const;
    for (const one of [message, message]) sender.send(receiver.self.id, 'datagram', one);
    cluster.drive(cluster.seats[0]);
    cluster.world.run(100);
    const arrivals = receive.mock.calls.filter(([{ messages }]) =>
      messages.some(({ kind }) => kind === 'payload'),
    );
    expect(arrivals.map(([, , path]) => path)).toEqual(['datagram', 'datagram']);
  });
});

describe('the checker of convergence', () => {
  it('waits until no host map has the record of a dead host', () => {
    const cluster = new Cluster({ seed: 1, hosts: 2 });
    up(cluster);
    const [survivor, victim] = cluster.seats;
    const removal = vi.spyOn(survivor.host!.underlay.hostMap.replicator, 'remove').mockReturnValue(undefined);
    cluster.kill(victim);
    cluster.mustConverge(60_000, 'after the death');
    expect(() => cluster.mustDropStaleRecords(1_000, 'at first')).toThrow('have records of gone hosts');
    removal.mockRestore();
    cluster.mustDropStaleRecords(60_000, 'after the sweep');
  });
});
