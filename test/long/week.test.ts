/**
 * A plant runs for a week and then for a month, with the default settings and the commands of docs/install.md. While the
 * disk has room, every acknowledged message arrives or is a dead letter, and no drop is counted.
 *
 * With SHOALMQ_CLI, the nodes and the commands are those of another build.
 */
import { describe, expect, it } from 'vitest';
import { sleep } from '../e2e/client/client.js';
import { eventually, until } from '../e2e/deadline.js';
import { lacksProgram } from '../requirements.js';
import { Program } from './week/clients.js';
import { Plant } from './week/plant.js';

const DAY_HOURS = 24;
/** A node that starts alone stops waiting for the others within this time. */
const ALONE_MS = 12_000;
/** The sink's target refuses a message with this ending until the end of the month. */
const INVALID = ' invalid';

async function setUp(nodes: number) {
  const plant = new Plant();
  await plant.start(nodes);
  const program = (name, version) => new Program(name, version, plant.nodes);
  const sensors = { 'sensor-3': program('sensor-3', 4), 'sensor-5': program('sensor-5', 5) };
  const valves = { 'valve-3': program('valve-3', 4), 'valve-5': program('valve-5', 5) };
  const backend = program('backend', 5);
  const workers = [program('worker-1', 4), program('worker-2', 5)];
  const cloud = new Program('cloud', 5, [plant.cloud]);
  const backends = ['backend', 'worker-1', 'worker-2'];
  await plant.addUsers([...Object.keys({ ...sensors, ...valves }), ...backends]);
  // biome-ignore lint/suspicious/noTemplateCurlyInString: The broker replaces this placeholder.
  await plant.command('acl', 'set', 'allow all devices/${username}/#');
  for (const user of backends) await plant.command('acl', 'set', '--user', user, 'allow all devices/#');
  const topics = [{ filter: 'devices/+/up' }, { filter: 'devices/+/down', direction: 'in' }];
  const url = `url=mqtt://127.0.0.1:${plant.cloud.ports.tcp}`;
  await plant.command('bridges', 'set', 'cloud', url, `topics=${JSON.stringify(topics)}`);
  const sinkUrl = `url=${plant.database.settings('history').url}`;
  await plant.command('bridges', 'set', 'history', sinkUrl, '--topic', 'devices/+/up');
  await until('the bridge and the sink are connected', async () => {
    const { items } = JSON.parse(await plant.command('bridges', '--json'));
    return items.filter(({ state }) => state === 'connected').length === 2;
  });
  await cloud.connect('devices/+/up');
  await backend.connect('devices/+/up');
  for (const worker of workers) await worker.connect('$share/workers/devices/+/up');
  for (const [name, valve] of Object.entries(valves)) await valve.connect(`devices/${name}/down`);
  for (const sensor of Object.values(sensors)) await sensor.connect();
  return { plant, sensors, valves, backend, workers, cloud };
}

async function live(nodes: number) {
  const { plant, sensors, valves, backend, workers, cloud } = await setUp(nodes);
  const each = (programs, act) => Promise.all(Object.entries(programs).map(([name, one]) => act(one, name)));
  const measure = async (count: number, suffix = '') => {
    await each(sensors, (sensor, name) => sensor.publish(`devices/${name}/up`, count, suffix));
  };
  const commands = { 'valve-3': [], 'valve-5': [] };
  const command = async (sender: Program, count: number) => {
    for (const name of Object.keys(valves)) {
      await sender.publish(`devices/${name}/down`, count);
      commands[name].push(...sender.acknowledged.slice(-count));
    }
  };
  const readings = () => Object.values(sensors).flatMap(({ acknowledged }) => acknowledged);
  const expectAll = async (who: string, owed: string[], received) => {
    await eventually(async () => {
      const has = new Set(await received());
      const missing = owed.filter(payload => !has.has(payload));
      expect(missing.length, `${who} lacks messages of ${owed.length}, such as "${missing[0]}"`).toBe(0);
    });
  };
  const inHistory = async () => (await plant.database.read('history')).map(({ payload }) => String(payload));
  plant.database.statusOf = records => (records.some(({ payload }) => payload.includes(INVALID)) ? 400 : 200);

  // Monday: the sink's target refuses two readings. The valves sleep from now on.
  await measure(100);
  await measure(1, INVALID);
  await each(valves, valve => valve.leave());
  await command(backend, 10);

  // Tuesday: the backend is away for two hours.
  await plant.pass(DAY_HOURS);
  await backend.leave();
  await measure(100);
  await plant.pass(2);
  await measure(1000);
  await plant.expectNoDrops();
  await backend.connect();
  await expectAll('the backend', readings(), () => backend.received);

  // Wednesday: somebody makes a mistake in the ACL of the remote broker.
  await plant.pass(DAY_HOURS);
  await plant.withWrongCloudAcl(() => measure(250));

  // Thursday: the power fails under load. One node returns before the others, and the workers only after them.
  await plant.pass(DAY_HOURS);
  await each(workers, worker => worker.leave());
  const before = readings().length;
  const measuring = measure(1000);
  await until('the load has begun', () => readings().length > before);
  await plant.cutPower(6, () => sleep(nodes > 1 ? ALONE_MS : 0));
  await measuring;
  await each(workers, worker => worker.connect());

  // Friday: the containers are replaced, and the remote broker queues commands meanwhile.
  await plant.pass(DAY_HOURS);
  await plant.replaceContainers(() => command(cloud, 10));

  // The weekend: the sink's target and the backend are down.
  await plant.database.kill();
  await backend.leave();
  await measure(100);
  await plant.pass(3 * DAY_HOURS);
  await measure(1000);
  await plant.database.start();
  await backend.connect();

  // The rest of the month: the workers are away too.
  await each(workers, worker => worker.leave());
  for (let week = 0; week < 4; week++) {
    await plant.pass(7 * DAY_HOURS);
    await measure(300);
    await command(backend, 10);
  }

  await each({ ...workers, ...valves }, one => one.connect());
  await expectAll('the backend', readings(), () => backend.received);
  await expectAll('the shared group', readings(), () => workers.flatMap(({ received }) => [...received]));
  await each(valves, (valve, name) => expectAll(name, commands[name], () => valve.received));
  const valid = readings().filter(payload => !payload.endsWith(INVALID));
  await expectAll('the sink', valid, inHistory);
  // The dead letters are sent again, which shows that they are whole.
  plant.database.statusOf = () => 200;
  const { items } = JSON.parse(await plant.command('dead-letters', '--json'));
  for (const { source } of items) await plant.command('dead-letters', 'resend', source);
  await expectAll('the sink', readings(), inHistory);
  await expectAll('the remote broker', readings(), () => cloud.received);
  await plant.expectNoDrops();
}

describe.skipIf(lacksProgram('mosquitto'))('with the default settings, a month loses no message', () => {
  it('on one node', { tags: ['smoke'] }, () => live(1));
  it('on three nodes', () => live(3));
});
