/** A backup is older than its clients, and its original may still run. Its restore must harm neither. */
import { join, resolve } from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { RunningCommand } from '../cli/command.js';
import { ApiClient } from '../e2e/api-client.js';
import { type Broker, useBrokers } from '../e2e/broker.js';
import { connect } from '../e2e/client/client.js';
import { eventually } from '../e2e/deadline.js';
import { lacksProgram } from '../requirements.js';
import { dataOf, openAlone, openCluster, run, scratchFolder } from './backups.js';

const persistent = (clientId: string) => ({ version: 5, clean: false, clientId, expiry: 600 }) as const;

const _brokers = useBrokers();
let folder: string;
let file: string;
beforeEach(() => {
  folder = scratchFolder();
  file = join(folder, 'backup');
});

async function leaveSubscribed(broker: Broker, clientId: string, filter: string): Promise<void> {
  const client = await connect(broker, persistent(clientId));
  await client.subscribe(filter, { qos: 1 });
  await client.disconnect();
}

function connectDevice(broker: Broker, clientId: string, payload = 'offline', retain = true) {
  return connect(broker, {
    version: 5,
    clientId,
    will: { topic: `state/${clientId}`, payload, qos: 1, retain },
  });
}

/** The target of the bridge is the broker itself. */
async function defineBridge(broker: Broker): Promise<void> {
  const settings = {
    url: `mqtt://127.0.0.1:${broker.settings()['listeners.tcp.port']}`,
    topics: [{ filter: 'orders/#', direction: 'in', qos: 1 }],
  };
  expect(await new ApiClient(broker).status('PUT /api/v1/definitions/bridges/cloud', { settings })).toBe(200);
}

async function isPaused(broker: Broker): Promise<boolean> {
  const { body } = await new ApiClient(broker).send('GET /api/v1/definitions');
  return body.bridges[0].settings.paused === true;
}

it('a restore loses no new message, publishes wills, pauses bridges, and happens once', {
  tags: 'smoke',
}, async () => {
  const [first, second] = await Promise.all([openAlone(), openAlone()]);
  const api = new ApiClient(second);
  await leaveSubscribed(first, 'billing', 'meter');
  await leaveSubscribed(first, 'monitor', 'state/#');
  const meter = await connect(first, persistent('meter'));
  meter.post('meter', 'old', { qos: 2, messageId: 1 });
  await meter.expect('pubrec');
  await connectDevice(first, 'pump');
  await connectDevice(first, 'panel', 'not retained', false);
  await defineBridge(first);
  const contractor = await new ApiClient(first).newKey('contractor', 'viewer');
  for (const broker of [first, second]) await new ApiClient(broker).newKey('own', 'viewer');
  await run(first, 'backup', file);
  expect((await new ApiClient(first).send('GET /api/v1/backups')).body).toMatchObject({
    last: { file },
    isOverdue: false,
  });

  const output = await run(second, 'restore', '--pause-bridges', file);
  expect(output).toContain('1 will of a clean session and 2 entries of the map of');
  expect(output).toContain('already had 1 entry of the map');
  expect(output).toMatch(/are paused.*: cloud/);
  expect(await isPaused(second)).toBe(true);
  await (await connect(second, persistent('monitor'))).receive({ topic: 'state/pump', payload: 'offline' });
  expect((await connect(second, persistent('pump'))).connack.sessionPresent).toBe(false);
  (await connect(second, persistent('meter'))).post('meter', 'new', { qos: 2, messageId: 1, dup: true });
  expect(await (await connect(second, persistent('billing'))).receiveTexts(2)).toEqual(['old', 'new']);

  expect(await api.status('DELETE /api/v1/keys/contractor')).toBe(204);
  expect(await run(second, 'restore', file)).toMatch(/^Nothing has changed.*new data directories/s);
  expect(await contractor.at(second).status('GET /api/v1/stats')).toBe(401);
});

it('a backup has the wills of all nodes and threads, also beyond one page', async () => {
  const cluster = (await openCluster([undefined, undefined])).map(({ broker }) => broker);
  for (const brokers of [cluster, [await openAlone(undefined, { 'threads.mqtt': 2 })]]) {
    const saved = `${file}-${brokers.length}`;
    const payloads = Array.from({ length: 100 }, (_, at) => `${at}`.padEnd(4000));
    await leaveSubscribed(brokers[0], 'monitor', 'state/#');
    await Promise.all(
      payloads.map((payload, at) => connectDevice(brokers[at % brokers.length], `${at}`, payload)),
    );
    expect(await run(brokers[0], 'backup', saved)).toContain('100 wills of clean sessions');
    const [{ broker: target }] = await openCluster([undefined]);
    await run(target, 'restore', saved);
    const texts = await (await connect(target, persistent('monitor'))).receiveTexts(100);
    expect(texts.sort()).toEqual(payloads.sort());
  }
});

it.each(['restore', 'import'])(
  'a second %s of nothing but records revives no key after a restart',
  async command => {
    const [first, second] = await Promise.all([openAlone(), openAlone()]);
    const contractor = await new ApiClient(first).newKey('contractor', 'viewer');
    await run(first, 'backup', file);
    await first.stop();
    const source = command === 'restore' ? file : dataOf(first);
    expect(await run(second, command, source)).toContain('1 entry of the map');
    await run(second, 'keys', 'delete', 'contractor');
    await second.restart();
    expect(await run(second, command, source)).toMatch(/^Nothing/);
    expect(await contractor.at(second).status('GET /api/v1/stats')).toBe(401);
  },
);

it.skipIf(lacksProgram('script'))(
  'a terminal asks whether bridges start, and a script starts them',
  async () => {
    const first = await openAlone();
    await defineBridge(first);
    await run(first, 'backup', file);
    for (const answer of ['', 'y']) {
      const copy = await openAlone();
      const line = `"${process.execPath}" "${resolve('dist/cli.js')}" restore backup --set "node.dataDir=${dataOf(copy)}"`;
      const command = new RunningCommand('script', ['-qec', line, '/dev/null'], folder);
      await command.waitFor(/Start them now/);
      command.child.stdin.write(`${answer}\r`);
      expect(await command.outcome()).toMatchObject({ code: 0 });
      expect(await isPaused(copy)).toBe(answer === '');
    }
    const copy = await openAlone();
    expect(await run(copy, 'restore', file)).toContain('now connect to their targets: cloud');
    expect(await isPaused(copy)).toBe(false);
  },
);

it.skipIf(lacksProgram('script'))('the question ends by itself unless a key has been pressed', async () => {
  const first = await openAlone();
  await defineBridge(first);
  await run(first, 'backup', file);
  const restore = async (prefix = '') => {
    const copy = await openAlone();
    const line = `${prefix}"${process.execPath}" "${resolve('dist/cli.js')}" restore backup --set "node.dataDir=${dataOf(copy)}"; exit $?`;
    const command = new RunningCommand('script', ['-qec', line, '/dev/null'], folder, {
      SHOALMQ_TIME_SCALE: '0.2',
    });
    onTestFinished(() => command.kill());
    return command;
  };
  const attended = await restore();
  attended.child.stdin.write('n');
  await attended.waitFor(/Start them now/);
  const [silent, inBackground, withoutInput] = [
    await restore(),
    await restore('timeout 600 '),
    await restore(),
  ];
  withoutInput.child.stdin.end();
  for (const command of [silent, inBackground, withoutInput])
    expect(await command.outcome()).toMatchObject({
      code: 0,
      stdout: expect.stringContaining('now connect'),
    });
  attended.child.stdin.write('\r');
  expect((await attended.outcome()).stdout).toContain('are paused until');
});

it('the state of a bridge neither blocks a restore nor uses a quota', { tags: 'smoke' }, async () => {
  const original = await openAlone();
  await leaveSubscribed(original, 'backend', 'site/#');
  await run(original, 'backup', file);
  const [{ broker }] = await openCluster([undefined]);
  const site = await connect(broker, { version: 5 });
  const retain = (topic: string) => site.publish(topic, '1', { qos: 1, retain: true });
  const api = new ApiClient(broker);
  const expectStates = (count: number) =>
    eventually(async () => {
      const { items } = (await api.send('GET /api/v1/retained?filter=$SYS/broker/connection/%23')).body;
      expect(items).toHaveLength(count);
    });
  await retain('$SYS/broker/connection/plant/state');
  await expectStates(1);
  expect(await run(broker, 'restore', file)).toContain('restored');

  await run(broker, 'tenants', 'set', 'default', 'quotas.retainedMessagesMax=1');
  await retain('site/first');
  await retain('$SYS/broker/connection/shop/state');
  await expectStates(2);
  expect((await api.send('GET /api/v1/retained')).body.items).toMatchObject([{ topic: 'site/first' }]);
  expect(
    await api.status('POST /api/v1/publish', { topic: 'site/second', payload: '1', qos: 1, retain: true }),
  ).toBe(503);
});
