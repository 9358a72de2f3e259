/** Tests the claims of different users on a simulated cluster. Each test uses enough ids to meet every registrar. */
import { expect, it } from 'vitest';
import { STATUS } from '../../../src/common/contract/contract.js';
import {
  NAMED_AS_ID,
  NOBODY,
  type Owner,
  overriding,
  UNCHECKED,
} from '../../../src/common/contract/owner.js';
import type { IdsHost, SimConnection } from '../../support/sim/client-ids/host.js';
import { IdsWorld } from '../../support/sim/client-ids/world.js';

function open() {
  const world = new IdsWorld({ seed: 1, hosts: 3 }, 12);
  const connectAll = (host: IdsHost, owner: Owner, runMs = 500) => {
    const connections = world.clientIds.map(clientId => world.connect(clientId, host, owner));
    world.time.run(runMs);
    return connections;
  };
  return { world, connectAll, hosts: world.hosts as [IdsHost, IdsHost, IdsHost] };
}

const phasesOf = (all: readonly SimConnection[]) => [...new Set(all.map(({ phase }) => phase))];
const statusesOf = (all: readonly SimConnection[]) => [...new Set(all.map(({ status }) => status))];

it('refuses other users on every host, and still publishes the wills of the owners when their host dies', () => {
  const { world, connectAll, hosts } = open();
  const owners = connectAll(hosts[0], 'ann');
  // The claims then last for a tick, in which a will would be copied to its backup.
  for (const { id } of hosts) world.network.slowMs.set(id, 70);
  for (const host of hosts)
    for (const stranger of ['bob', NOBODY]) {
      const statuses = statusesOf(connectAll(host, stranger, 2000));
      expect([statuses, phasesOf(owners)]).toEqual([[STATUS.OWNED], ['open']]);
    }
  world.network.slowMs.clear();
  expect(world.wills.size).toBe(0);
  world.kill(hosts[0]);
  world.mustRest();
  expect([...world.wills.keys()].sort()).toEqual(owners.map(({ will }) => will).sort());
});

it.each([
  ['the same user', 'ann'],
  ['the user of the same name', NAMED_AS_ID],
  ['the owner of the stored session', overriding('bob')],
  ['an operator, or a client on a node of release 0.11.0', UNCHECKED],
])('gives the id to %s', (_name, owner) => {
  const { world, connectAll, hosts } = open();
  const first = connectAll(hosts[0], 'ann');
  const second = connectAll(hosts[1], owner);
  expect([phasesOf(first), phasesOf(second)]).toEqual([['gone'], ['open']]);
  world.mustRest();
});

it('does not take a closed connection for an owner before its registrar has heard of the end', () => {
  const { world, connectAll, hosts } = open();
  for (const one of connectAll(hosts[0], 'ann')) hosts[0].disconnect(one);
  expect(statusesOf(connectAll(hosts[1], 'bob'))).toContain(STATUS.CONTESTED);
  expect(world.clientIds.flatMap(id => world.connectionsOf(id)).map(({ owner }) => owner)).not.toContain(
    'ann',
  );
  expect(phasesOf(connectAll(hosts[1], 'bob'))).toEqual(['open']);
  world.mustRest();
});

it('keeps the earlier user, and not the younger connection, when a partition heals', () => {
  const { world, connectAll, hosts } = open();
  const owners = connectAll(hosts[0], 'ann');
  for (const other of hosts.slice(0, 2)) world.seeLater(hosts[2], other, false, 0);
  world.time.run(100);
  const strangers = connectAll(hosts[2], 'bob', 100);
  expect(phasesOf(strangers)).toEqual(['open']);
  world.mustRest();
  expect([phasesOf(owners), phasesOf(strangers)]).toEqual([['open'], ['gone']]);
});

it('closes another user who was admitted while the registrar was silent', () => {
  const { world, connectAll, hosts } = open();
  const owners = connectAll(hosts[0], 'ann');
  hosts[1].freeze(3000);
  const strangers = connectAll(hosts[2], 'bob', 2000);
  expect(phasesOf(strangers)).toContain('open');
  world.mustRest();
  expect([phasesOf(owners), phasesOf(strangers)]).toEqual([['open'], ['gone']]);
});
