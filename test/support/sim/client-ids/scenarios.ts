import { type Outcome, played } from '../played.js';
import type { IdsHost } from './host.js';
import { NO_FAULTS } from './network.js';
import { check, type IdsSettings, IdsWorld } from './world.js';

export interface IdsScenario {
  readonly name: string;
  readonly about: string;
  readonly hosts: number;
  readonly hostsMin: number;
  /** Client ids that are fought over. */
  readonly ids: number;
  /** The number of hosts that keep no wills, like nodes without the mqtt module. */
  readonly withoutWills?: number;
  readonly live: (world: IdsWorld) => void;
}

/** Clients come and go everywhere for a while. */
function churnClients(world: IdsWorld, forMs: number, meanMs: number): void {
  const { time, clientIds } = world;
  const { random } = time;
  const endMs = time.nowMs + forMs;
  const next = (): void => {
    if (time.nowMs >= endMs) return;
    const clientId = random.pick(clientIds);
    const host = random.pick(world.living);
    if (random.chance(0.7)) world.connect(clientId, host);
    else for (const one of world.connectionsOf(clientId)) one.host.disconnect(one);
    time.after(random.between(0, 2 * meanMs), next);
  };
  next();
}

/** Connects every client once more, and checks that only this last connection survives. */
function lastOnes(world: IdsWorld): void {
  const { time, clientIds } = world;
  const { random } = time;
  world.isCalm = true;
  const last = clientIds.map(clientId => {
    const connection = world.connect(clientId, random.pick(world.living));
    time.run(random.between(0, 20));
    return connection;
  });
  time.run(3_000);
  for (const { clientId, phase, host } of last)
    check(phase === 'open', `the youngest stays: ${clientId} came last to ${host.id}, and is ${phase}`);
  world.mustRest();
}

function chaos(world: IdsWorld): void {
  const { time, network } = world;
  const { random } = time;
  world.fight = random.pick([0, 0.5, 0.95]);
  const endMs = time.nowMs + random.between(5_000, 50_000);
  churnClients(world, endMs - time.nowMs, random.pick([3, 20, 100]));
  for (let at = random.below(8) + 2; at > 0; at--) {
    time.run(random.between(100, 5_000));
    const [one, other] = random.sample(world.living, 2);
    const fault = random.pick([
      'freeze',
      'faults',
      'short cut',
      'one way',
      'halves',
      'join',
      'kill',
      'doubt',
    ]);
    time.trace.note('event', 'fault', fault);
    if (fault === 'freeze') one!.freeze(random.between(50, 4_000));
    else if (fault === 'faults')
      network.faults = random.chance(0.3)
        ? NO_FAULTS
        : {
            lost: random.between(0, 0.3),
            late: random.between(0, 0.3),
            lateMsMax: random.pick([20, 800, 9_000]),
          };
    else if (fault === 'join') world.join();
    else if (fault === 'kill' && world.living.length > 2) world.kill(one!);
    else if (fault === 'doubt') {
      // Seen as gone for a moment, by one side alone.
      world.see(one!, other!, false);
      time.after(random.between(0, 2_000), () => world.see(one!, other!, true));
    } else if (fault === 'halves') halves(world, random.between(3_000, 9_000));
    else {
      network.cut(one!.id, other!.id, true);
      if (fault === 'short cut') network.cut(other!.id, one!.id, true);
      time.after(random.between(10, 3_000), () => {
        network.cut(one!.id, other!.id, false);
        network.cut(other!.id, one!.id, false);
      });
    }
  }
  time.run(Math.max(0, endMs - time.nowMs) + 1_000);
  network.heal();
  network.faults = NO_FAULTS;
  world.mustRest();
  lastOnes(world);
}

/** Each half goes on alone, and they find each other again. */
function halves(world: IdsWorld, forMs: number): void {
  const { time, network, living } = world;
  const half = time.random.sample(living, Math.ceil(living.length / 2));
  const pairs = half.flatMap(one =>
    living.filter(other => !half.includes(other)).map(other => [one, other] as const),
  );
  const cut = (isCut: boolean) => {
    for (const [one, other] of pairs) {
      network.cut(one.id, other.id, isCut);
      network.cut(other.id, one.id, isCut);
    }
  };
  cut(true);
  time.after(1_000, () => {
    for (const [one, other] of pairs) world.seeLater(one, other, false, 1_500);
  });
  time.after(forMs, () => {
    cut(false);
    for (const [one, other] of pairs) world.seeLater(one, other, true, 2_000);
  });
}

/**
 * A client that reconnects within this time has no will published: one second to detect a death, and three of grace.
 */
const IN_TIME_MS = 3_900;

/** Kills a host and reconnects some of its clients, a few only briefly. All other wills must be published once. */
function death(world: IdsWorld, host: IdsHost): void {
  const { time } = world;
  const { random } = time;
  const clients = [...host.connections.values()].filter(({ phase }) => phase === 'open');
  // A brief connection cancels a will only if its registrar is the will's backup too.
  const mayBeBrief = !world.hosts.some(({ keepsNoWills }) => keepsNoWills);
  world.kill(host);
  const back = clients.filter(() => random.chance(0.4));
  for (const { clientId } of back) {
    time.after(random.between(10, IN_TIME_MS), () => {
      const there = world.connect(clientId, random.pick(world.living));
      if (mayBeBrief && random.chance(0.3))
        time.after(random.between(50, 500), () => there.host.disconnect(there));
    });
  }
  time.run(20_000);
  for (const connection of clients) {
    const { clientId, will } = connection;
    const count = world.wills.get(will) ?? 0;
    const wanted = will === '' || back.includes(connection) ? 0 : 1;
    check(count === wanted, `the wills of the dead: that of ${clientId} was published ${count} times`);
  }
}

/** Nodes die one after the other, until two are left. */
function deaths(world: IdsWorld): void {
  const { time, clientIds } = world;
  const { random } = time;
  world.isCalm = true;
  while (world.living.length > 2) {
    for (const clientId of clientIds) world.connect(clientId, random.pick(world.living));
    time.run(2_000);
    for (const clientId of clientIds)
      if (random.chance(0.2)) for (const one of world.connectionsOf(clientId)) one.host.disconnect(one);
    time.run(1_000);
    death(world, random.pick(world.living));
  }
  world.mustRest();
}

/** Has the other hosts wrongly declare `lone` dead. Its clients must be disconnected, and no others. */
function declaredDead(world: IdsWorld, lone: IdsHost, live: (others: readonly IdsHost[]) => void): void {
  const { time, clientIds } = world;
  const others = world.living.filter(host => host !== lone);
  for (const clientId of clientIds) world.connect(clientId, time.random.pick(world.living));
  time.run(2_000);
  const clients = world.living.flatMap(({ connections }) => [...connections.values()]);
  live(others);
  world.mustRest();
  for (const { host, will, clientId, phase } of clients) {
    const wanted = host === lone ? 1 : 0;
    const count = world.wills.get(will) ?? 0;
    check(
      count === wanted,
      `the wills of the lost: that of ${clientId} at ${host.id} was published ${count} times`,
    );
    const isOpen = host !== lone;
    check(
      (phase === 'open') === isOpen,
      `the clients of the lost have to notice: ${clientId} at ${host.id} is ${phase}`,
    );
  }
}

export const IDS_SCENARIOS: readonly IdsScenario[] = [
  {
    name: 'takers',
    about: 'ids are taken from node to node, nothing else happens: never two side by side',
    hosts: 3,
    hostsMin: 2,
    ids: 30,
    live(world) {
      world.isCalm = true;
      churnClients(world, 20_000, 5);
      world.time.run(21_000);
      world.mustRest();
      lastOnes(world);
    },
  },
  {
    name: 'race',
    about: 'thousands of takers at once, each thrown out comes back',
    hosts: 5,
    hostsMin: 2,
    ids: 5,
    live(world) {
      world.fight = 0.99;
      world.isCalm = true;
      churnClients(world, 5_000, 0.5);
      world.time.run(8_000);
      world.mustRest();
      lastOnes(world);
    },
  },
  {
    name: 'ids-split',
    about: 'a cluster is cut in halves, clients go on in both, and it heals',
    hosts: 4,
    hostsMin: 2,
    ids: 3_000,
    live(world) {
      for (const clientId of world.clientIds) world.connect(clientId, world.time.random.pick(world.living));
      world.time.run(2_000);
      halves(world, 8_000);
      churnClients(world, 12_000, 2);
      world.time.run(15_000);
      world.mustRest();
      lastOnes(world);
    },
  },
  {
    name: 'ids-late',
    about: 'the batches of one node arrive three seconds late, after its clients have moved elsewhere',
    hosts: 4,
    hostsMin: 3,
    ids: 50,
    live(world) {
      const { time, network, clientIds } = world;
      const [slow, ...others] = world.living;
      network.slowMs.set(slow!.id, 3_000);
      for (const clientId of clientIds) world.connect(clientId, slow!);
      time.run(2_000);
      const later = clientIds.map(clientId => world.connect(clientId, time.random.pick(others)));
      time.run(8_000);
      network.slowMs.clear();
      for (const { clientId, phase } of later)
        check(phase === 'open', `the youngest stays: ${clientId} came last, and is ${phase}`);
      world.mustRest();
    },
  },
  {
    name: 'wills',
    about:
      'nodes die one after the other: the wills of their clients are published once, unless these come back',
    hosts: 4,
    hostsMin: 3,
    ids: 600,
    live: deaths,
  },
  {
    name: 'wills-mixed',
    about: 'nodes die one after the other, beside a node that keeps no wills',
    hosts: 5,
    hostsMin: 4,
    ids: 300,
    withoutWills: 1,
    live: deaths,
  },
  {
    name: 'wills-cut',
    about:
      'one node is cut off for a while: the others publish the wills of its clients, and it publishes none of theirs',
    hosts: 3,
    hostsMin: 3,
    ids: 300,
    live(world) {
      const { time, network } = world;
      const lone = time.random.pick(world.living);
      declaredDead(world, lone, others => {
        const cut = (isCut: boolean) => {
          for (const { id } of others) {
            network.cut(lone.id, id, isCut);
            network.cut(id, lone.id, isCut);
          }
        };
        cut(true);
        for (const other of others) world.seeLater(lone, other, false, 9_000);
        time.run(25_000);
        cut(false);
        for (const other of others) world.seeLater(lone, other, true, 2_000);
        time.run(5_000);
      });
    },
  },
  {
    name: 'wills-late',
    about: 'one node freezes for so long that the others declare it dead',
    hosts: 3,
    hostsMin: 3,
    ids: 300,
    live(world) {
      const { time } = world;
      const lone = time.random.pick(world.living);
      declaredDead(world, lone, others => {
        lone.freeze(15_000);
        for (const other of others)
          time.after(time.random.between(3_000, 6_000), () => world.see(other, lone, false));
        time.run(15_000);
        for (const other of others)
          time.after(time.random.between(0, 2_000), () => world.see(other, lone, true));
        time.run(5_000);
      });
    },
  },
  {
    name: 'ids-chaos',
    about: 'freezes, cuts, lost and late messages, joins and deaths, while everybody takes from everybody',
    hosts: 4,
    hostsMin: 2,
    ids: 40,
    live: chaos,
  },
];

/** `follow` is given each line of the trace as it happens. */
export function playIds(
  scenario: IdsScenario,
  settings: IdsSettings,
  follow?: (line: string) => void,
): Outcome {
  const world = new IdsWorld({ ...settings, withoutWills: scenario.withoutWills }, scenario.ids, follow);
  return played(world.time, () => {
    scenario.live(world);
    const { claims, takeovers, backupWills, slowestMs } = world;
    return [
      { what: 'claims', text: String(claims) },
      { what: 'thrown out', text: String(takeovers) },
      { what: 'wills of the dead', text: String(backupWills) },
      { what: 'slowest answer', text: `${slowestMs.toFixed(0)} ms` },
    ];
  });
}
