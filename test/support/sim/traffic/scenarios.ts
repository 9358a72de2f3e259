/**
 * Plays the traffic of test/support/model/life on simulated nodes, and has the same oracle judge it. Faults take the place of the operator's
 * actions, because stops, restores and upgrades need real nodes. The seed draws the clients, the nodes, the faults and every delay.
 */
import { STATUS_REPEATS } from '../../../../src/common/base/metrics.js';
import { connect } from '../../e2e/client/client.js';
import { describeHistory } from '../../model/life/evidence.js';
import { type Effects, pairsOf } from '../../model/life/history.js';
import { describeFields, drawPlan, type Plan, type Profile, type Step } from '../../model/life/plan.js';
import { END_TOPIC, Rounds } from '../../model/life/rounds.js';
import { drawWorld, formAndSplit } from '../devices/drawn-world.js';
import {
  cut,
  type Fault,
  freeze,
  oneWay,
  singleLink,
  slowDisk,
  slowDisks,
  stalls,
  tcpOnly,
} from '../devices/faults.js';
import type { DeviceWorld } from '../devices/world.js';
import type { RunSettings } from '../playable.js';
import { failureOf, type Outcome, outcomeOf } from '../played.js';
import { SeededRandom } from '../random.js';
import { TENANT } from '../sessions/front.js';
import { SimSite } from './site.js';

/** Causes a fault, ends it, and returns its effects on the guarantees. */
type Disturbance = (site: SimSite, step: Step) => Promise<Effects>;

/** The fault ends before any node gives another up. */
const delayed = ({ stalled }: DeviceWorld): Effects => ({ hasDelays: true, stalledNodes: [...stalled] });

const cutOff = ({ nodes, blocked, stalled }: DeviceWorld): Effects => ({
  hasOutage: true,
  separated: [...blocked, ...pairsOf(stalled, [...nodes.keys()])],
  stalledNodes: [...stalled],
  defersWills: true,
});

function lasting(
  fault: Fault,
  msMin: number,
  msMax: number,
  effectsOn: (world: DeviceWorld) => Effects,
): Disturbance {
  return async ({ world, clock }) => {
    const repair = fault(world);
    await clock.sleep(world.random.between(msMin, msMax));
    repair();
    return effectsOn(world);
  };
}

/** Freezes all nodes but one. */
const outage: Fault = world => {
  const repairs = world.others([world.random.pick(world.nodes)]).map(node => world.freeze(node));
  return () => {
    for (const repair of repairs) repair();
  };
};

/** The other nodes either declare the node dead, or learn of its end from its next start. */
const kill: Disturbance = async ({ world, clock, serving }, { node }) => {
  const victim = world.nodes[node]!;
  serving.delete(victim);
  const restart = world.kill(victim);
  await clock.sleep(world.random.pick([1000, 9000]));
  restart();
  return {
    hasOutage: true,
    separated: pairsOf([node], [...world.nodes.keys()]),
    endedNodes: [node],
    killedNode: node,
    losesCleanWills: world.size === 1 ? 'unstored' : undefined,
  };
};

const STALLS = [
  lasting(freeze, 500, 2500, delayed),
  lasting(stalls, 1000, 5000, delayed),
  lasting(slowDisk, 2000, 5000, delayed),
  lasting(slowDisks, 2000, 5000, delayed),
];

interface Scenario {
  readonly size: number;
  readonly disturbances: readonly Disturbance[];
}

export const TRAFFIC_SCENARIOS = [
  {
    name: 'traffic-node',
    about: 'a lone node stalls, has a slow disk, or is killed',
    size: 1,
    disturbances: [...STALLS, kill],
  },
  {
    name: 'traffic-stalls',
    about: 'nodes, threads and disks of a cluster are late',
    size: 3,
    disturbances: STALLS,
  },
  {
    name: 'traffic-outages',
    about: 'one node or the majority is frozen until it is given up',
    size: 3,
    disturbances: [outage, outage, freeze].map(fault => lasting(fault, 8000, 14_000, cutOff)),
  },
  {
    name: 'traffic-cuts',
    about: 'cuts, one-way cuts, single links and lost TCP',
    size: 3,
    disturbances: [cut, cut, oneWay, singleLink, tcpOnly].map(fault => lasting(fault, 3000, 14_000, cutOff)),
  },
  {
    name: 'traffic-kills',
    about: 'a node of a cluster is killed, and starts again',
    size: 3,
    disturbances: [kill],
  },
];

/** Returns a plan with one tenant and a light load, because many short runs meet more races than a few long ones. */
function drawLightPlan(random: SeededRandom, size: number): Plan {
  const topology = size === 1 ? 'one-store' : 'cluster';
  const plan = drawPlan(random, { topology, actions: ['stall'], devices: 64, waitChance: 0.05 });
  const isOwn = ({ tenant }: Profile) => tenant === TENANT;
  // These subscribe anew on each connection, so that their lookups meet the fault.
  const roamers = ([0, 1] as const).map(qos => ({
    ...plan.subscribers[0]!,
    id: `roamer-${qos}`,
    qos,
    habit: 'roaming' as const,
  }));
  return {
    ...plan,
    publishers: plan.publishers.filter(isOwn),
    subscribers: [...plan.subscribers.filter(isOwn), ...roamers],
    devices: plan.devices.filter(isOwn),
    panels: plan.panels.filter(isOwn),
    steps: plan.steps.map(step => ({
      ...step,
      messagesPerSecond: random.pick([2, 10, 30]),
      stormMs: random.pick([0, 1000, 4000, 12_000]),
    })),
  };
}

export async function playTraffic(
  { size, disturbances }: Scenario,
  { seed }: RunSettings,
  follow?: (line: string) => void,
): Promise<Outcome> {
  const random = new SeededRandom(seed).fork('traffic');
  const plan = drawLightPlan(random, size);
  const world = drawWorld(seed, size, {
    features: { queueQos0: plan.queuesQos0 },
    deviceTopics: plan.namesStatusTopics ? ['status/+'] : [],
  });
  const site = new SimSite(world);
  const rounds = new Rounds(plan, random.fork('clients'), site);
  const namedIds = [...plan.subscribers, ...plan.panels].flatMap(one => (one.hasAssignedId ? [] : one.id));
  const play = async () => {
    const first = await connect(site.route(TENANT, 0)!.target, { clientId: END_TOPIC });
    await first.publish(END_TOPIC, '.', { qos: 1, retain: true });
    await rounds.connect();
    for (const step of plan.steps) {
      site.note(describeFields({ ...step, action: undefined }));
      await rounds.play(step, async () => {
        const willBackups = site.willBackups();
        const registrars = site.registrars(namedIds);
        const willPublishers = site.watchWills();
        const effects = await random.pick(disturbances)(site, step);
        await site.whole();
        return { ...effects, willBackups, willPublishers, registrars };
      });
    }
  };
  const { history } = rounds;
  world.time.trace.follow = follow;
  try {
    formAndSplit(world, 'd', 'status/d');
    await world.clock.drive(play());
    const counts = { messages: history.messages.length, repeats: site.count(STATUS_REPEATS) };
    const figures = Object.entries(counts).map(([what, count]) => ({ what, text: String(count) }));
    return { ...outcomeOf(world.time, figures), rounds: history.rounds.length, uses: rounds.uses };
  } catch (error) {
    return failureOf(world.time, error);
  } finally {
    rounds.traffic.close();
    if (follow !== undefined) for (const line of describeHistory(history)) follow(line);
  }
}
