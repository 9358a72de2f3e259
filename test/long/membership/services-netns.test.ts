/**
 * Five processes in network namespaces call a service that two of them serve, while the network is cut and healed. No
 * idempotent call may fail as long as its caller can reach a server.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { ipOf, Network, type Place } from '../../support/cluster/netns/network.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { DEADLINE_MS, eventually } from '../../support/e2e/deadline.js';
import { EchoFleet, expectClearFailures, expectNoFailures } from '../../support/long/echo/echo-fleet.js';
import { EchoProcess } from '../../support/long/echo/echo-process.js';
import { seconds, timeOf, useMeasurements } from '../../support/long/measurements.js';

const HOSTS = 5;
const PORT = 4_800;
const RPC_PORT = 4_900;
const PAUSE_MS = 40;

const LOSS_MS = 15 * TIMINGS.probeIntervalMs;
/** A dead host would be given up within this time. */
const ONE_WAY_MS = 5 * TIMINGS.probeIntervalMs;
const LOSS_SHARE = 0.1;

const places = new Map<EchoProcess, Place>();
let network: Network;
let fleet: EchoFleet;
/** The processes s1 and s2 serve and call, and the other three only call. */
let s1: EchoProcess;
let s2: EchoProcess;
let c1: EchoProcess;
let c2: EchoProcess;
let c3: EchoProcess;

const placeOf = (one: EchoProcess) => places.get(one)!;

async function openFleet(): Promise<void> {
  network = await Network.make();
  const seeds = [1, 2].map(at => `${ipOf(at)}:${PORT}`);
  const all: EchoProcess[] = [];
  for (let at = 1; at <= HOSTS; at++) {
    const name = `n${at}`;
    const place = await network.add(name, at);
    await network.plugIn(place);
    const ports = { port: PORT, rpcPort: RPC_PORT };
    const settings = {
      name,
      host: place.ip,
      ...ports,
      seeds,
      journal: join(network.files, `${name}.journal`),
    };
    const process = new EchoProcess(settings, ['ip', 'netns', 'exec', place.namespace]);
    places.set(process, place);
    all.push(process);
  }
  [s1, c1, s2, c2, c3] = all as [EchoProcess, EchoProcess, EchoProcess, EchoProcess, EchoProcess];
  fleet = new EchoFleet(all, PAUSE_MS);
}

describe.skipIf(await lacksNamespaces())('a service on two of five processes in network namespaces', () => {
  const measured = useMeasurements('calls in network namespaces');
  beforeAll(openFleet);
  beforeEach(async () => {
    await network.heal();
    await network.plugIn(placeOf(s1));
    await fleet.settle([s1, s2]);
    await fleet.load(fleet.all, [s1, s2]);
  });
  afterEach(async context => {
    if (context.task.result?.state === 'fail')
      for (const one of fleet.all) console.error(`log of ${one.name}:\n${one.log()}`);
    expect(await fleet.wrongOutcomes()).toEqual([]);
  });
  afterAll(async () => {
    await fleet.close();
    await network.close();
  });

  /** Runs a scenario that returns its measurements. */
  function scenario(name: string, play: () => Promise<string>): void {
    it(name, async () => {
      measured.push(`${name}: ${await play()}`);
    });
  }

  scenario('cut into 2 and 3, a server on each side', cutInTwo);
  scenario('a caller is cut off from all servers', cutOff);
  scenario('the cable of a server is pulled', pullCable);
  scenario('a server drops the packets of one caller', cutOneWay);
  scenario('10 % loss everywhere for 15 s', loseSome);
});

async function cutInTwo(): Promise<string> {
  const [left, right] = [
    [s1, c1],
    [s2, c2, c3],
  ];
  await network.cut(left!.map(placeOf), right!.map(placeOf));
  const apart = await Promise.all([fleet.agree(left!, [s1]), fleet.agree(right!, [s2])]);
  const during = expectNoFailures(await fleet.expectAnswers(fleet.all, []));
  await network.heal();
  const healed = await fleet.agree(fleet.all, [s1, s2]);
  const after = await fleet.expectAnswers(fleet.all, [s1, s2]);
  const healing = expectNoFailures([...after, ...(await fleet.stopLoads(fleet.all))]);
  const halves = apart.map(seconds).join(' and ');
  return `${during.text}; halves see only their own after ${halves}, both servers ${seconds(healed)} after the heal; meanwhile ${healing.text}`;
}

/** The calls of the isolated process fail with a clear reason, and no call of the others fails. */
async function cutOff(): Promise<string> {
  const others = fleet.all.filter(one => one !== c3);
  await network.cut([placeOf(c3)], others.map(placeOf));
  const alone = await fleet.agree([c3], []);
  const seen = expectNoFailures(await fleet.expectAnswers(others, []));
  expectClearFailures(await fleet.samples([c3]));
  const sinceMs = performance.now();
  const asked = { method: 'any', requests: ['anybody'], deadlineMs: DEADLINE_MS } as const;
  expect(await c3.call('ask', asked)).toEqual(['server-not-found: echo: no server is known']);
  const refusedMs = performance.now() - sinceMs;
  await network.heal();
  const healed = await fleet.agree(fleet.all, [s1, s2]);
  expectClearFailures(await fleet.samples([c3]));
  expectNoFailures([
    ...(await fleet.expectAnswers(fleet.all, [s1, s2])),
    ...(await fleet.stopLoads(fleet.all)),
  ]);
  return `it knows after ${seconds(alone)}, refuses in ${Math.round(refusedMs)} ms, and calls both ${seconds(healed)} after the heal; the others meanwhile: ${seen.text}`;
}

/** The server vanishes without a goodbye or a TCP reset, so its connections just go silent. */
async function pullCable(): Promise<string> {
  const others = fleet.all.filter(one => one !== s1);
  await network.unplug(placeOf(s1));
  const gone = await fleet.agree(others, [s2]);
  const seen = expectNoFailures([
    ...(await fleet.expectAnswers(others, [s2])),
    ...(await fleet.stopLoads(others)),
  ]);
  await network.plugIn(placeOf(s1));
  const back = await fleet.agree(fleet.all, [s1, s2]);
  return `${seen.text}; out of the view everywhere after ${seconds(gone)}, back ${seconds(back)} after it is plugged in`;
}

/** The membership rightly lists the server as alive, so only the caller's connection can detect the fault. */
async function cutOneWay(): Promise<string> {
  await network.dropFrom(placeOf(s1), [placeOf(c3)]);
  const isOut = async () => {
    const row = (await c3.call('servers', {})).find(({ id }) => id === s1.serverId);
    return row?.isBroken;
  };
  const out = await timeOf(() => eventually(async () => expect(await isOut()).toBe(true)));
  await sleep(ONE_WAY_MS);
  const seen = expectNoFailures([
    ...(await fleet.expectAnswers(fleet.all, [])),
    ...(await fleet.stopLoads(fleet.all)),
  ]);
  await eventually(async () => expect(await c3.call('hosts', {})).toEqual(fleet.all.map(({ name }) => name)));
  await network.heal();
  const back = await fleet.agree(fleet.all, [s1, s2]);
  return `out of the caller's rotation after ${out}, ${seen.text}; back ${seconds(back)} after the heal`;
}

async function loseSome(): Promise<string> {
  await Promise.all(fleet.all.map(one => network.lose(placeOf(one), LOSS_SHARE)));
  await sleep(LOSS_MS);
  const dropped = await Promise.all(fleet.all.map(one => network.dropped(placeOf(one))));
  await network.heal();
  expect(Math.min(...dropped), 'packets lost by each').toBeGreaterThan(0);
  const seen = expectNoFailures(await fleet.stopLoads(fleet.all));
  return `${dropped.reduce((sum, count) => sum + count)} packets lost, ${seen.text}`;
}
