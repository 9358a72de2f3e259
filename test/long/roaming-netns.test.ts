/**
 * Persistent sessions on three nodes in network namespaces, which are cut off from each other, die and freeze, while their
 * clients reach all of them and go from one to another: nothing acknowledged is lost, order holds, and QoS 2 and wills come once.
 */

import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest';
import { ipOf, Network } from '../cluster/netns/network.js';
import { NetnsNode, Relay } from '../cluster/netns/node.js';
import { whatForbidsScenarios } from '../cluster/netns/required.js';
import { Wanderers } from '../cluster/roaming-clients.js';
import { Mortals } from '../cluster/will-clients.js';
import { cutAllClients } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';
import { seeded } from '../e2e/seeded.js';
import { HUNG_MS } from '../hung.js';

/** For so long something is broken again and again. */
const FAULTS_MS = Number(process.env.SHOALMQ_FAULTS_SECONDS ?? 6) * 1000;
const SEED = Number(process.env.SHOALMQ_SEED ?? Math.floor(Math.random() * 2 ** 31));
/** A node refuses after ten seconds what has no majority: clients go elsewhere before. */
const BROKEN_MS_MAX = 8_000;
const STAY_MS = 3_000;
const MQTT_PORT = 1883;
const SET = {
  'auth.anonymous': true,
  'storage.durability': 'flush',
  'limits.queueMessagesMax': 1_000_000,
  'limits.queueBytesMax': 1_000_000_000,
};

const forbidden = await whatForbidsScenarios();
const random = seeded(SEED);
const nodes: NetnsNode[] = [];
let network: Network;
let relay: Relay;

function anyNode(): Target {
  const { ip } = nodes[Math.floor(random() * nodes.length)]!.place;
  return { host: join(network.files, 'mqtt', `${ip}.sock`), ports: { tcp: MQTT_PORT } };
}

/** Breaks something; gives what mends it. */
async function breakOne(): Promise<() => Promise<void>> {
  const victim = nodes[Math.floor(random() * nodes.length)]!;
  const others = nodes.filter(node => node !== victim).map(({ place }) => place);
  const draw = random();
  if (draw < 0.4) await network.cut([victim.place], others);
  else if (draw < 0.6) await network.deafen(victim.place, others);
  else if (draw < 0.8) {
    await victim.kill9();
    return () => victim.start();
  } else {
    victim.signal('SIGSTOP');
    return async () => victim.signal('SIGCONT');
  }
  return () => network.heal();
}

describe.skipIf(forbidden !== undefined)('sessions on three nodes in network namespaces', () => {
  beforeAll(async () => {
    network = await Network.make();
    for (const number of [1, 2, 3]) {
      const place = await network.add(`n${number}`, number);
      await network.plugIn(place);
      nodes.push(
        new NetnsNode(network, `n${number}`, place, [ipOf(1), ipOf(2)], {
          ...SET,
          'listeners.tcp.host': place.ip,
        }),
      );
    }
    await Promise.all(nodes.map(node => node.start()));
    const files = join(network.files, 'mqtt');
    mkdirSync(files);
    relay = await Relay.open(
      { bridge: network.bridge, files },
      nodes.map(({ place }) => place.ip),
      MQTT_PORT,
    );
  });
  afterEach(context => {
    cutAllClients();
    if (context.task.result?.state !== 'fail') return;
    for (const node of nodes) console.error(`log of ${node.name}:\n${node.log()}`);
  });
  afterAll(async () => {
    for (const node of nodes) node.signal('SIGCONT');
    await Promise.all(nodes.map(node => node.stop()));
    await relay.close();
    await network.close();
  });

  it(`${FAULTS_MS / 1000} s of faults: all that was acknowledged arrives, in order, QoS 2 once (seed ${SEED})`, {
    timeout: HUNG_MS + 2 * FAULTS_MS,
  }, async () => {
    const wanderers = new Wanderers();
    for (const _ of [1, 2]) await wanderers.subscriber('flow', anyNode);
    await wanderers.sharers('flow', anyNode);
    const mortals = new Mortals();
    await wanderers.add(mortals.mourner, 'wills', anyNode);
    mortals.begin(anyNode);
    for (const qos of [1, 2, 1, 2] as const) wanderers.publisher('flow', qos, anyNode);
    const endMs = performance.now() + FAULTS_MS;
    let faults = 0;
    do {
      const mend = await breakOne();
      const mendMs = performance.now() + random() * BROKEN_MS_MAX;
      do {
        await sleep(random() * STAY_MS);
        wanderers.move(anyNode);
      } while (performance.now() < mendMs);
      await mend();
      faults++;
      await sleep(random() * STAY_MS);
    } while (performance.now() < endMs);
    expect([...(await mortals.settle()), ...(await wanderers.settle())]).toEqual([]);
    expect(nodes.flatMap(({ deaths }) => deaths)).toEqual([]);
    expect(wanderers.sent).toBeGreaterThan(faults * 100);
    const longestMs = Math.round(wanderers.absenceMs(100));
    console.log(
      `roaming with cuts: seed ${SEED}, ${faults} faults, ${wanderers.sent} messages, ${mortals.dead.length} wills; no client was without a session for longer than ${longestMs} ms`,
    );
  });
});
