/**
 * A plant runs for a week and then for a month, with the default settings and the commands of docs/install.md. While the
 * disk has room, every acknowledged message arrives or is a dead letter, and no drop is counted.
 *
 * Over a year, it also collects a forgotten session, sessions with random ids, a device that passes to another user, and one
 * whose messages the sink's target rejects. All other clients get every acknowledged message, and no publisher is refused.
 *
 * In another year, a fleet sleeps for months, gets broadcasts, and the broker is off for weeks. No session ends unasked.
 *
 * With SHOALMQ_CLI, the nodes and the commands are those of another build.
 */
import { describe, expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { type ConnectOptions, connect, sleep, type TestClient } from '../../support/e2e/client/client.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { Program } from '../../support/long/week/clients.js';
import { PASSWORD, Plant } from '../../support/long/week/plant.js';
import { lacksProgram } from '../../support/requirements.js';
import { lacksSmallDisk, SmallDisk } from '../../support/unit/integrations/archive/small-disk.js';

const DAY_HOURS = 24;
/** A node that starts alone stops waiting for the others within this time. */
const ALONE_MS = 12_000;
/** The sink's target refuses a message with this ending until the end of the month. */
const INVALID = ' invalid';
/** The visits of a web page that each leave a session. */
const PAGES = 1000;
/** Writing this many messages for all of those takes any store far more writes than its alarm needs. */
const NEWS_MAX = 20_000;
/** The devices that sleep through the winter, and the rows of a broadcast to all of them. */
const PUMPS = 1000;
const ROWS = 400;

async function setUp(nodes: number, disks?: readonly SmallDisk[]) {
  const plant = new Plant();
  await plant.start(nodes, disks);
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
  await plant.command(
    'bridges',
    'set',
    'history',
    sinkUrl,
    '--topic',
    'devices/+/up',
    '--topic',
    'devices/+/image',
  );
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

async function expectAll(who: string, owed: string[], received): Promise<void> {
  await eventually(async () => {
    const has = new Set(await received());
    const missing = owed.filter(payload => !has.has(payload));
    expect(missing.length, `${who} lacks messages of ${owed.length}, such as "${missing[0]}"`).toBe(0);
  });
}

async function inHistory({ database }: Plant): Promise<string[]> {
  return (await database.read('history')).map(({ payload }) => String(payload));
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
  await expectAll('the sink', valid, () => inHistory(plant));
  // The dead letters are sent again, which shows that they are whole.
  plant.database.statusOf = () => 200;
  const { items } = JSON.parse(await plant.command('dead-letters', '--json'));
  for (const { source } of items) await plant.command('dead-letters', 'resend', source);
  await expectAll('the sink', readings(), () => inHistory(plant));
  await expectAll('the remote broker', readings(), () => cloud.received);
  await plant.expectNoDrops();
}

describe.skipIf(lacksProgram('mosquitto'))('with the default settings, a month loses no message', () => {
  it('on one node', { tags: ['smoke'] }, () => live(1));
  it('on three nodes', () => live(3));
});

/** Publishes messages that no program of the plant receives, and fails if one is refused. */
async function upload(client: TestClient, topic: string, bytes: number, count: number): Promise<void> {
  for (let n = 0; n < count; n++) client.post(topic, Buffer.alloc(bytes, `${n} `), { qos: 1 });
  for (let n = 0; n < count; n++)
    expect((await client.expect('puback')).reasonCode ?? 0, `the PUBACK on ${topic}`).toBeLessThan(0x80);
}

/** With `imageBytes` of 900,000, the camera's dead letters fill their room. */
async function liveForYear(nodes: number, imageBytes: number) {
  const disks = Array.from({ length: nodes }, () => new SmallDisk(256));
  const { plant, sensors, backend, workers, cloud } = await setUp(nodes, disks);
  const [node] = plant.nodes;
  await plant.addUsers(['admin', 'camera', 'web', 'ann', 'bob']);
  await plant.command('acl', 'set', '--user', 'admin', 'allow all #');
  await plant.command('acl', 'set', '--user', 'web', 'allow all news');
  const logIn = (username: string, options: ConnectOptions) =>
    connect(node, { username, password: PASSWORD, keepalive: 0, ...options });
  const leave = async (username: string, clientId: string, filter: string) => {
    const client = await logIn(username, { clientId, version: 4, clean: false });
    await client.subscribe(filter, { qos: 1 });
    await client.disconnect();
  };
  const camera = await logIn('camera', { version: 5 });
  plant.database.statusOf = records => (records.some(({ topic }) => topic.endsWith('/image')) ? 400 : 200);
  const expectReadings = async () => {
    await Promise.all(Object.entries(sensors).map(([name, one]) => one.publish(`devices/${name}/up`, 100)));
    const readings = Object.values(sensors).flatMap(({ acknowledged }) => acknowledged);
    await expectAll('the backend', readings, () => backend.received);
    await expectAll('the shared group', readings, () => workers.flatMap(({ received }) => [...received]));
    await expectAll('the remote broker', readings, () => cloud.received);
    await expectAll('the sink', readings, () => inHistory(plant));
  };

  // January: somebody runs "mosquitto_sub -c -t '#'" once, a web page has random ids, and Ann returns her tablet.
  await leave('admin', 'laptop', '#');
  await leave('ann', 'tablet', 'devices/ann/down');
  await leave('web', 'page-0', 'news');
  for (let from = 1; from < PAGES; from += 50)
    await Promise.all(Array.from({ length: 50 }, (_, n) => leave('web', `page-${from + n}`, 'news')));
  await backend.publish('devices/ann/down', 1);
  await expectReadings();

  // March: the camera's logs fill the forgotten queue.
  await plant.passInService(60 * DAY_HOURS);
  await until('the forgotten queue is full', async () => {
    await upload(camera, 'devices/camera/log', 16_000, 200);
    return (await plant.metric('drops_total', /queue_full/)) > 0;
  });
  await expectReadings();
  await eventually(async () =>
    expect((await new ApiClient(node).send('GET /api/v1/alarms')).body).toMatchObject({
      items: expect.arrayContaining([expect.objectContaining({ what: expect.stringContaining('"laptop"') })]),
    }),
  );

  // June: the tablet passes to Bob, who gets his own commands and none of Ann's.
  await plant.pass(90 * DAY_HOURS);
  const tablet = new Program('tablet', 4, plant.nodes, 'bob');
  await tablet.connect('devices/bob/down');
  await backend.publish('devices/bob/down', 10);
  await expectAll('the tablet', backend.acknowledged.slice(1), () => tablet.received);
  expect(tablet.received.size).toBe(10);

  // September: the sink's target rejects all images of the camera.
  await plant.pass(90 * DAY_HOURS);
  for (const disk of disks) disk.resize(640);
  for (let round = 0; round < 34; round++) {
    await upload(camera, 'devices/camera/image', imageBytes, imageBytes > 1000 ? 10 : 1);
    await sensors['sensor-5'].publish('devices/sensor-5/up', 1);
  }
  await expectReadings();

  // December: news go to the page's only visitor, and to the sessions of all earlier visits until an operator ends them.
  await plant.pass(125 * DAY_HOURS);
  for (const disk of disks) disk.resize(4096);
  const [editor, visitor] = ['editor', 'visitor'].map(name => new Program(name, 5, plant.nodes, 'web'));
  await editor.connect();
  await visitor.connect('news');
  const alarms = async () => JSON.stringify((await new ApiClient(node).send('GET /api/v1/alarms')).body);
  while (!(await alarms()).includes('end-abandoned --tenant default news')) {
    expect(editor.acknowledged.length, 'the news that the old visits have got').toBeLessThan(NEWS_MAX);
    await editor.publish('news', 100);
  }
  const found = JSON.parse(await plant.command('clients', 'end-abandoned', 'news', '--dry-run', '--json'));
  const { abandonedSessions, queuedMessages } = found.wouldDelete;
  expect(abandonedSessions).toBeGreaterThan(PAGES);
  expect(await alarms()).toContain(`at least ${abandonedSessions} abandoned sessions`);
  await expect(plant.command('clients', 'end-abandoned', 'news')).rejects.toThrow(/nothing was deleted/);
  expect(await plant.command('clients', 'end-abandoned', 'news', '--yes')).toBe(
    `ended ${abandonedSessions} abandoned sessions with ${queuedMessages} queued messages\n`,
  );
  await editor.publish('news', 200);
  await expectAll('the visitor', editor.acknowledged, () => visitor.received);
  // A message that was still written for each visit would leave ten times as many.
  await eventually(async () => expect(await plant.metric('leader_queued_messages')).toBeLessThan(20 * PAGES));
  await expectReadings();
}

describe.skipIf(lacksProgram('mosquitto') || lacksSmallDisk())(
  'with the defaults, what a year leaves behind harms no client',
  () => {
    it('of one node, in short', { tags: ['smoke'] }, () => liveForYear(1, 1000));
    it('of one node whose dead letters are full', () => liveForYear(1, 900_000));
    it('of three nodes', () => liveForYear(3, 1000));
  },
);

async function liveThroughSeasons(nodes: number) {
  const plant = new Plant();
  await plant.start(nodes);
  await plant.addUsers(['fleet', 'backend']);
  await plant.command('acl', 'set', 'allow all #');
  const device = (name: string) => new Program(name, 4, plant.nodes, 'fleet');
  const pumps = Array.from({ length: PUMPS }, (_, n) => `pump-${n}`);
  const logIn = (clientId: string, options: ConnectOptions = { version: 4 }) =>
    connect(plant.nodes[0], {
      username: 'fleet',
      password: PASSWORD,
      keepalive: 0,
      clean: false,
      clientId,
      ...options,
    });
  const abandoned = async () =>
    JSON.parse(await plant.command('clients', 'end-abandoned', '--dry-run', '--json')).wouldDelete
      .abandonedSessions;
  const backend = new Program('backend', 5, plant.nodes);
  await backend.connect();
  const rows: string[] = [];
  const broadcast = async () => {
    await backend.publish('fleet/tariff', ROWS);
    rows.push(...backend.acknowledged.slice(-ROWS));
  };

  // October: the pumps are switched off, and each gets a command. A meter reports now and then, and a heater stays connected.
  const retire = async (name: string) => {
    const pump = await logIn(name);
    await pump.subscribe([`commands/${name}`, 'fleet/#'], { qos: 1 });
    await pump.disconnect();
  };
  for (let from = 0; from < PUMPS; from += 50) await Promise.all(pumps.slice(from, from + 50).map(retire));
  for (const name of pumps) await backend.publish(`commands/${name}`, 1);
  const [meter, heater] = [device('meter'), device('heater')];
  await meter.connect('fleet/#');
  await meter.leave();
  await heater.connect('fleet/#');

  // November: the new tariff goes to all. The session of a rented pump is to last for two weeks.
  await plant.passInService(30 * DAY_HOURS);
  await broadcast();
  await meter.connect();
  await meter.leave();
  const rental = { version: 5, properties: { sessionExpiryInterval: 14 * 86_400 } } as const;
  await (await logIn('rental', rental)).disconnect();

  // December: the broker is off for three weeks. The heater is switched off too, and the meter has not tried again yet.
  await plant.switchOff(21 * DAY_HOURS, () => heater.leave());
  await broadcast();
  expect(await abandoned(), 'only the pumps have stayed away by themselves').toBe(PUMPS);

  // February: the power fails for five weeks.
  await plant.cutPower(35 * DAY_HOURS, async () => undefined);
  await broadcast();
  expect(await abandoned()).toBe(PUMPS);

  // April: all return.
  await plant.pass(60 * DAY_HOURS);
  for (const one of [meter, heater]) {
    await one.connect();
    await expectAll('a device', rows, () => one.received);
  }
  const { items } = JSON.parse(await plant.command('clients', 'list', 'pump-', '--limit', '10000', '--json'));
  expect(items.filter(({ queuedMessages }) => queuedMessages === rows.length + 1)).toHaveLength(PUMPS);
  for (const name of [pumps[0], pumps.at(-1)!]) {
    const pump = await logIn(name);
    expect(await pump.receiveTexts(rows.length + 1)).toEqual([expect.any(String), ...rows]);
  }
  expect((await logIn('rental', rental)).connack.sessionPresent).toBe(false);
  await plant.expectNoDrops();
}

describe.skipIf(lacksProgram('mosquitto'))(
  'on a disk with room, a year ends no session unless its expiry says so',
  () => {
    it('on one node', () => liveThroughSeasons(1));
    it('on three nodes', () => liveThroughSeasons(3));
  },
);
