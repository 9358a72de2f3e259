/**
 * Bridges of a cluster under load, while the network is cut, both ends restart and the node that runs them is killed.
 * `SHOALMQ_CUT_SECONDS=300` makes the cut five minutes long, and `SHOALMQ_BRIDGE_RATE` sets the messages a second.
 */

import mqtt from 'mqtt';
import { parser } from 'mqtt-packet';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { BridgesReport } from '../../../src/common/contract/bridges.js';
import { sleep } from '../../support/e2e/client/client.js';
import type { Target } from '../../support/e2e/client/wire.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  LARGE_QUEUES,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { Mosquitto, Relay } from '../../support/long/bridge-rig.js';
import { lacksProgram } from '../../support/requirements.js';
import { bridgeSettings } from '../../support/unit/integrations/bridge/settings.js';

const CUT_MS = 1_000 * Number(process.env.SHOALMQ_CUT_SECONDS ?? 4);
const RATE = Number(process.env.SHOALMQ_BRIDGE_RATE ?? 200);
const VERSIONS = { v5: '5', v3: '3.1.1' };
const STREAMS = ['v5/1', 'v3/1', 'v5/2'];

/** A persistent client that publishes numbered messages on each stream, and notes those of the other side. */
class Party {
  sent = 0;
  /** The numbers that were published again as new messages, and so may arrive twice at any QoS. */
  readonly republished = new Set<number>();
  readonly echoes: string[] = [];
  readonly received = new Map(STREAMS.map(stream => [stream, [] as number[]]));
  readonly client: mqtt.MqttClient;
  private readonly name: string;
  private readonly prefix: string;
  private isPublishing = true;

  constructor(name: string, prefix: string, targets: readonly Target[]) {
    this.name = name;
    this.prefix = prefix;
    this.client = mqtt.connect({
      servers: targets.map(({ host, ports }) => ({ host, port: ports.tcp! })),
      clientId: name,
      protocolVersion: 5,
      clean: false,
      resubscribe: false,
      reconnectPeriod: 200,
      reconnectOnConnackError: true,
      // With its default window of 20 messages, mosquitto 2.0.11 can let a new message pass a subscriber's backlog.
      properties: { sessionExpiryInterval: 3_600, receiveMaximum: 65_535 },
    });
    this.client.on('error', () => undefined);
    this.client.on('message', (topic, payload) => {
      const [sender, number] = payload.toString().split(' ');
      if (sender === name) this.echoes.push(`${topic} ${number}`);
      else this.received.get(topic.slice(prefix.length))!.push(Number(number));
    });
  }

  async subscribe(): Promise<void> {
    await this.client.subscribeAsync(`${this.prefix}#`, { qos: 2, nl: true });
  }

  /** A refused message is published again before the next one, so that the order of the numbers is that of the broker. */
  async publish(): Promise<void> {
    for (; this.isPublishing; this.sent++) {
      const publishing = STREAMS.map(stream => {
        const qos = Number(stream.at(-1)) as 1 | 2;
        return eventually(() =>
          this.client
            .publishAsync(this.prefix + stream, `${this.name} ${this.sent}`, { qos })
            .catch(error => {
              this.republished.add(this.sent);
              throw error;
            }),
        );
      });
      await Promise.all([...publishing, sleep((1_000 * STREAMS.length) / RATE)]);
    }
  }

  stop(): void {
    this.isPublishing = false;
  }

  /** Returns whether the message with this number has arrived on every stream. */
  has(number: number): boolean {
    return [...this.received.values()].every(numbers => numbers.includes(number));
  }

  hasAll(count: number): boolean {
    return [...this.received.values()].every(numbers => new Set(numbers).size === count);
  }
}

/**
 * Returns the numbers that pass the relay towards the MQTT 5 bridge, by stream, in the order of their first passing. After a
 * reconnect, mosquitto 2.0.11 can send a new message before its backlog, and the bridge can only keep that order.
 */
function watchVersion5(relay: Relay): Map<string, Set<number>> {
  const passed = new Map<string, Set<number>>();
  relay.onJoined = (near, far) =>
    near.once('data', connect => {
      if (!connect.includes('MQTT\x05')) return;
      const packets = parser({ protocolVersion: 5 }).on('packet', packet => {
        if (packet.cmd !== 'publish') return;
        const numbers = passed.getOrInsert(packet.topic.replace('plant7/', ''), new Set());
        numbers.add(Number(packet.payload.toString().split(' ')[1]));
      });
      far.on('data', bytes => relay.isCut || packets.parse(bytes));
    });
  return passed;
}

describe.skipIf(lacksProgram('mosquitto'))('bridges from a cluster to a mosquitto', () => {
  const mosquitto = new Mosquitto();
  const relay = new Relay();
  const passed = watchVersion5(relay);
  const hosts: ClusterHost[] = [];
  const parties: Party[] = [];
  const living = () => hosts.filter(({ broker }) => broker.process !== undefined);
  const report = async () => (await living()[0]!.ask<BridgesReport>('GET', '/api/v1/bridges')).items;

  beforeAll(async () => {
    await mosquitto.start();
    await relay.open(mosquitto.ports.tcp!);
    const bridges = Object.entries(VERSIONS).map(([name, version]) => {
      const topics = [{ filter: `${name}/#`, direction: 'both', qos: 2, remotePrefix: 'plant7/' }];
      const url = `mqtt://127.0.0.1:${relay.port}`;
      return [
        name,
        { url, version, topics, keepAliveSeconds: 2, reconnectMinMs: 100, reconnectMaxMs: 2_000 },
      ];
    });
    const set = { ...LARGE_QUEUES, ...bridgeSettings(Object.fromEntries(bridges), true) };
    for (const name of ['a', 'b', 'c']) hosts.push(await ClusterHost.make(name, hosts[0], set));
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);
  });
  afterAll(async () => {
    for (const party of parties) party.stop();
    await Promise.all(parties.map(({ client }) => client.endAsync(true)));
    relay.close();
    await mosquitto.remove();
  });
  stopAfterAll(() => hosts);

  /** Waits until each bridge runs on exactly one node, and messages that are published from now on pass both ways. */
  async function expectFlowing(): Promise<void> {
    await eventually(async () => {
      const counts = await Promise.all(
        living().map(({ broker }) => broker.metric('shoalmq_bridge_connected')),
      );
      expect(counts.reduce((sum, count) => sum + count)).toBe(2);
      expect(await report()).toMatchObject([{ state: 'connected' }, { state: 'connected' }]);
    });
    const marks = parties.map(({ sent }) => sent + 10);
    await until('messages pass', () => parties.every((party, at) => party.has(marks[1 - at]!)));
  }

  it('lose no message, keep the order and echo none', { timeout: HUNG_MS + CUT_MS }, async () => {
    await expectFlowing();
    parties.push(
      new Party(
        'near',
        '',
        hosts.map(({ broker }) => broker),
      ),
      new Party('far', 'plant7/', [mosquitto]),
    );
    await Promise.all(parties.map(party => party.subscribe()));
    const publishing = Promise.all(parties.map(party => party.publish()));
    await expectFlowing();

    relay.cut();
    await sleep(CUT_MS);
    await eventually(async () => {
      const findings = (await hosts[1]!.findings()).map(({ what }) => what).join();
      expect(findings).toMatch(/bridge v5 .* disconnected .* holds [1-9]/);
    });
    relay.heal();
    await expectFlowing();

    await mosquitto.restart();
    await expectFlowing();

    const { node } = (await report())[0]!;
    const runner = hosts.find(({ name }) => name === node)!;
    await runner.broker.kill9();
    await expectFlowing();
    await runner.broker.launch();
    await expectWhole(hosts);
    await expectFlowing();
    expect((await report())[0]!.node).not.toBe(node);

    await Promise.all(hosts.map(({ broker }) => broker.stop()));
    await Promise.all(hosts.map(({ broker }) => broker.launch()));
    await expectFlowing();

    for (const party of parties) party.stop();
    await publishing;
    await until('all has arrived', () => parties.every((party, at) => party.hasAll(parties[1 - at]!.sent)));
    for (const [at, { received, echoes }] of parties.entries()) {
      const all = Array.from({ length: parties[1 - at]!.sent }, (_, number) => number);
      expect(echoes).toEqual([]);
      for (const [stream, numbers] of received) {
        console.info(`${at === 0 ? 'in' : 'out'} ${stream}: ${all.length} sent, ${numbers.length} received`);
        const order = at === 0 && stream.startsWith('v5') ? [...passed.get(stream)!] : all;
        expect(new Set(order)).toEqual(new Set(all));
        expect([...new Set(numbers)], `${stream} at party ${at}`).toEqual(order);
      }
      const once = received.get('v5/2')!.filter(number => !parties[1 - at]!.republished.has(number));
      expect(once, `QoS 2 at party ${at}`).toEqual([...new Set(once)]);
    }
  });
});
