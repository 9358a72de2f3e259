/**
 * Runs generated bridge configurations in a mosquitto, and through `shoalmq import` in a ShoalMQ, each against a mosquitto
 * of its own. Both get the same messages, cuts and restarts, and must end with the same topics and retained values. The one
 * difference that docs/internals/mosquitto-import.md allows here is that ShoalMQ keeps a newer value where mosquitto restores an older one.
 */
import { describe, expect, it, onTestFinished } from 'vitest';
import { connect, cutAllClients, type TestClient, unique } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Mosquitto, Relay } from '../../support/long/bridge-rig.js';
import { lacksProgram } from '../../support/requirements.js';
import { cases, randomFor } from '../../support/seed.js';
import type { SeededRandom } from '../../support/sim/random.js';
import { COMMAND, RunningCommand } from '../../support/unit/program/cli/command.js';

const SIDES = ['near', 'far'] as const;
const FAULTS = ['cut', 'restart here', 'restart there', 'cut and restart here'] as const;
const BRIDGES = ['b0', 'b1', 'b2', 'b3', 'b4', 'b5'];
const LEAVES = ['a/x', 'a/y', 'b/x'];
type Side = (typeof SIDES)[number];

/** Some `topic` lines of one direction, which may overlap, and the topics that they could match at each broker. */
interface Group {
  readonly direction: string;
  /** True if two topics of one broker may map to one of the other, whose retained value then depends on the replay's order. */
  readonly isAmbiguous: boolean;
  readonly lines: readonly string[];
  readonly topics: Readonly<Record<Side, readonly string[]>>;
}

function anyGroup(random: SeededRandom, name: string): Group {
  const direction = random.pick(['in', 'out', 'both']);
  const anyPrefixes = () => [random.pick(['', '', 'l/', 'm/']), random.pick(['', '', 'r/', 's/'])];
  // With different prefixes in both directions, mosquitto's replay would send a value back under another topic.
  const shared = direction === 'both' ? anyPrefixes() : undefined;
  const qos = random.below(3);
  const sourcesByTarget = new Map<string, Set<string>>();
  const lines = Array.from({ length: random.between(1, 3) }, () => {
    const pattern = `${name}/${random.pick(['#', 'a/#', '+/x', 'a/x', 'b/+'])}`;
    const pair = shared ?? anyPrefixes();
    const [source, target] = direction === 'in' ? pair.toReversed() : pair;
    sourcesByTarget.set(target!, (sourcesByTarget.get(target!) ?? new Set<string>()).add(source!));
    const prefixes = pair.map(prefix => prefix || '""').join(' ');
    const line = (qos: number) =>
      `topic ${pattern} ${direction} ${qos} ${prefixes === '"" ""' ? '' : prefixes}`.trim();
    return random.chance(0.3) ? [line(random.below(3)), line(qos)] : [line(qos)];
  }).flat();
  const behind = (...prefixes: string[]) =>
    prefixes.flatMap(prefix => LEAVES.map(leaf => `${prefix}${name}/${leaf}`));
  const isAmbiguous = [...sourcesByTarget.values()].some(({ size }) => size > 1);
  return {
    direction,
    isAmbiguous,
    lines,
    topics: { near: behind('', 'l/', 'm/'), far: behind('', 'r/', 's/') },
  };
}

function anyBridge(random: SeededRandom, name: string) {
  const groups = [0, 1, 2].map(at => anyGroup(random, `${name}g${at}`));
  const lines = [
    `bridge_protocol_version ${random.pick(['mqttv311', 'mqttv50'])}`,
    `cleansession ${random.chance(0.3)}`,
    `notifications ${random.chance(0.5)}`,
    `notification_topic state/${name}`,
    'restart_timeout 1',
    `topic probe/${name}/# both 1`,
    ...groups.flatMap(({ lines }) => lines),
  ];
  return { name, groups, lines };
}

/** A broker with bridges, the mosquitto that they lead to, and the link between them. */
class Pair {
  readonly near = new Mosquitto();
  readonly far = new Mosquitto();
  readonly link = new Relay();
  /** Runs in the place of `near`, on its port. */
  private shoalmq: RunningCommand | undefined;

  async start(
    bridges: readonly { name: string; lines: readonly string[] }[],
    isImported: boolean,
  ): Promise<void> {
    await this.far.start();
    await this.link.open(this.far.ports.tcp!);
    const address = `address 127.0.0.1:${this.link.port}`;
    await this.near.start(
      undefined,
      bridges.flatMap(({ name, lines }) => [`connection ${name}`, address, ...lines]),
    );
    if (!isImported) return;
    // mosquitto ignores a signal that arrives before it serves its first client.
    await (await connect(this.near)).disconnect();
    await this.near.stop();
    const { code, stdout } = await this.command('import', 'm.conf').outcome();
    expect(code, stdout).toBe(0);
    await this.launchShoalmq();
  }

  async restartNear(): Promise<void> {
    if (this.shoalmq === undefined) return this.near.restart();
    this.shoalmq.child.kill('SIGTERM');
    await this.shoalmq.outcome();
    await this.launchShoalmq();
  }

  /** Waits until each bridge has passed a new message both ways. A message at a broken link may be lost, so it is repeated. */
  async expectLinked(): Promise<void> {
    for (const [from, to] of [SIDES, [...SIDES].reverse()]) {
      const [writer, reader] = [await connect(this[from!]), await connect(this[to!])];
      const probe = unique('probe');
      const missing = new Set(BRIDGES.map(name => `probe/${name}/${probe}`));
      await reader.subscribe([...missing], { qos: 1 });
      await eventually(async () => {
        for (const topic of missing) await writer.publish(topic, '', { qos: 1 });
        for (const { topic } of await reader.receiveRest()) missing.delete(topic);
        expect([...missing]).toEqual([]);
      });
      for (const client of [writer, reader]) await client.disconnect();
    }
  }

  async retained(): Promise<Record<string, number>> {
    const found: Record<string, number> = {};
    for (const side of SIDES) {
      const client = await connect(this[side]);
      await client.subscribe('#');
      for (const { topic, payload, retain } of await client.receiveRest())
        if (retain) found[`${side} ${topic}`] = Number(payload);
      await client.disconnect();
    }
    return found;
  }

  async remove(): Promise<void> {
    await this.shoalmq?.kill();
    this.link.close();
    for (const side of SIDES) await this[side].remove();
  }

  private command(...args: string[]): RunningCommand {
    return new RunningCommand(process.execPath, [COMMAND, ...args], this.near.directory);
  }

  private async launchShoalmq(): Promise<void> {
    const sets = ['metrics.port=0', 'admin.port=0', 'threads.cpus=1'].flatMap(set => ['--set', set]);
    this.shoalmq = this.command('start', '--config', 'shoalmq.yaml', ...sets);
    await this.shoalmq.waitFor(/^tcp /m);
  }
}

/** Publishes a message on each topic at one side, and returns a function that tells what the other side has got. */
async function passAll(pair: Pair, from: Side, topics: readonly string[]): Promise<() => Promise<string[]>> {
  const [writer, reader] = [await connect(pair[from]), await connect(pair[from === 'near' ? 'far' : 'near'])];
  await reader.subscribe('#', { qos: 2 });
  for (const topic of topics) await writer.publish(topic, `from ${from} ${topic}`, { qos: 2 });
  const got = new Set<string>();
  return async () => {
    for (const { topic, qos, payload } of await reader.receiveRest())
      if (String(payload).startsWith(`from ${from} `)) got.add(`${payload} to ${topic} at ${qos}`);
    return [...got].sort();
  };
}

describe.skipIf(lacksProgram('mosquitto'))('imported bridges beside mosquitto', () => {
  it.each(Array.from({ length: Math.ceil(cases(1) / 3) }, (_, at) => at))(
    'pass the same topics and retain the same values: %i',
    async at => {
      const random = randomFor(`bridge reference ${at}`);
      const bridges = BRIDGES.map(name => anyBridge(random, name));
      const groups = bridges.flatMap(({ groups }) => groups);
      // A clean bridge sends all outgoing values after each connect, which would race with a value that is written there.
      const resent = bridges
        .filter(({ lines }) => lines.includes('cleansession true'))
        .flatMap(({ groups }) => groups.filter(({ direction }) => direction === 'out'));
      const label = bridges.flatMap(({ lines }) => lines).join('\n');
      const [reference, imported] = [new Pair(), new Pair()];
      const forBoth = <T>(act: (pair: Pair) => Promise<T>) => Promise.all([reference, imported].map(act));
      onTestFinished(async () => {
        cutAllClients();
        await forBoth(pair => pair.remove());
      });
      await forBoth(pair => pair.start(bridges, pair === imported));
      await forBoth(pair => pair.expectLinked());

      for (const from of SIDES) {
        const [expected, actual] = await forBoth(pair =>
          passAll(
            pair,
            from,
            groups.flatMap(({ topics }) => topics[from]),
          ),
        );
        await reference.expectLinked();
        await eventually(async () => expect(await actual!(), label).toEqual(await expected!()));
        expect(await expected!()).not.toEqual([]);
      }
      cutAllClients();

      let value = 1;
      /** Each group is written at one side, so that the last value of each topic is defined. */
      const write = async () => {
        const writes = groups.flatMap(group => {
          const drawn = random.pick(SIDES);
          const side = resent.includes(group) ? 'near' : drawn;
          return group.topics[side]
            .filter(() => random.chance(0.4) && !group.isAmbiguous)
            .map(topic => ({ side, topic, qos: random.pick([0, 1, 2] as const), text: `${++value}` }));
        });
        await forBoth(async pair => {
          const writers: Record<Side, TestClient> = {
            near: await connect(pair.near),
            far: await connect(pair.far),
          };
          for (const { side, topic, qos, text } of writes)
            await writers[side].publish(topic, text, { qos, retain: true });
          for (const side of SIDES) await writers[side].ping().then(() => writers[side].disconnect());
        });
      };
      const expectSameState = async (after: string) => {
        // The second round of probes is behind everything that the first one's connection has brought.
        for (let round = 0; round < 2; round++) await forBoth(pair => pair.expectLinked());
        await eventually(async () => {
          const [expected, actual] = await forBoth(pair => pair.retained());
          const newest = Object.entries(expected!).map(([key, one]) => [
            key,
            Math.max(one, actual![key] ?? 0),
          ]);
          expect(actual, `after ${after}\n${label}`).toEqual(Object.fromEntries(newest));
        });
      };
      await write();
      await expectSameState('the first values');
      for (const fault of random.sample(FAULTS, FAULTS.length)) {
        if (fault.startsWith('cut')) for (const { link } of [reference, imported]) link.cut();
        if (fault === 'restart there') await forBoth(pair => pair.far.restart());
        if (fault === 'restart here') await forBoth(pair => pair.restartNear());
        await write();
        if (fault === 'cut and restart here') await forBoth(pair => pair.restartNear());
        if (fault.startsWith('cut')) for (const { link } of [reference, imported]) link.heal();
        await expectSameState(fault);
      }
    },
  );
});
