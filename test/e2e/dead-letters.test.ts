/** Dead letters and the backlogs of changed sinks, on one node. test/long/connectors/dead-letters.test.ts has a cluster. */
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import type { SinkRecord } from '../../src/integrations/connector/sink-record.js';
import { freePort, get } from '../support/e2e/broker.js';
import { connect, type TestClient } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { LONG } from '../support/e2e/tiers.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';
import { readWhenThere } from './sink-suite.js';

const RESEND = 'POST /api/v1/dead-letters/resend';
const numbered = (count: number, bytes = 0) =>
  Array.from({ length: count }, (_, at) => String(at).padEnd(bytes));

class Site {
  readonly broker = new FileBroker({ 'storage.groups': 'gold' });
  readonly api = this.broker.api;
  readonly server = new HttpServer();
  readonly refused = new Map<string, SinkRecord>();
  status = 422;
  port = 0;
  device!: TestClient;

  /** Each sink has the filter `x`, and gives a message up at its first rejection. */
  private configOf(sinks: Record<string, object>, more: object): object {
    const common = { topics: [{ filter: 'x' }], attemptsMax: 1, reconnectMinMs: 50, reconnectMaxMs: 100 };
    const all = Object.entries(sinks).map(([name, one]) => [
      name,
      { ...this.server.settings(name), ...common, ...one },
    ]);
    return {
      listeners: { tcp: { port: this.port }, ws: { enabled: false } },
      bridges: Object.fromEntries(all),
      ...more,
    };
  }

  async start(sinks: Record<string, object>, more: object = {}): Promise<this> {
    await this.server.start();
    onTestFinished(() => this.server.remove());
    this.server.statusOf = records => {
      if (this.status !== 200) for (const record of records) this.refused.set(record.id, record);
      return this.status;
    };
    this.port = await freePort();
    await this.broker.write(this.configOf(sinks, more)).start();
    this.device = await connect(at(this.port), { version: 5, clientId: 'device', username: 'ann' });
    return this;
  }

  async reload(sinks: Record<string, object>, more: object = {}): Promise<void> {
    expect((await this.broker.reload(this.configOf(sinks, more))).status).toBe(200);
  }

  async publish(payloads: readonly string[], qos: 0 | 1 = 1): Promise<void> {
    const properties = { userProperties: { 'dead-letter-reason': 'forged' } };
    for (const payload of payloads) await this.device.publish('x', payload, { qos, properties });
  }

  run(...args: string[]) {
    return runInProcess(
      [...args, '--set', `node.dataDir=${join(this.broker.dataDir, 'data')}`],
      this.broker.folder,
    );
  }

  sees(path: string, expected: object) {
    return eventually(async () => {
      const { body } = await this.api.send(`GET /api/v1/${path}`);
      expect(body).toMatchObject(expected);
      return body;
    });
  }

  finds(severity: string, what: RegExp) {
    const finding = expect.objectContaining({ severity, what: expect.stringMatching(what) });
    return this.sees('status', { findings: expect.arrayContaining([finding]) });
  }

  measures(line: RegExp): Promise<void> {
    return eventually(async () =>
      expect((await get(this.broker.metricsPort, '/metrics')).body).toMatch(line),
    );
  }

  async payloadsAt(name: string, count: number): Promise<string[]> {
    return (await readWhenThere(this.server, name, count)).map(({ payload }) => `${payload}`);
  }
}

it('keeps what either broker of a bridge refuses, and sends it again in its direction', async () => {
  // The bridge leads back to its own broker, which takes topics of three levels.
  const limits = { topicLevelsMax: 3 };
  const site = await new Site().start({}, { limits });
  const topics = [
    { filter: 'up', localPrefix: 'near/', remotePrefix: 'far/too/deep/' },
    { filter: 'down', direction: 'in', localPrefix: 'near/too/deep/', remotePrefix: 'far/' },
  ];
  const bridges = { cloud: { url: `mqtt://127.0.0.1:${site.port}`, topics, reconnectMinMs: 50 } };
  await site.reload({}, { bridges, limits });
  await site.sees('bridges', { items: [{ state: 'connected' }] });
  for (const topic of ['near/up', 'far/down']) await site.device.publish(topic, topic, { qos: 2 });
  await site.sees('dead-letters', { items: [{ source: 'cloud', messages: 2 }] });
  await site.reload({}, { bridges });
  await site.broker.stop();
  await site.broker.launch();
  const reader = await connect(at(site.port), { version: 5 });
  await reader.subscribe('#', { qos: 1 });
  expect((await site.run('dead-letters', 'resend', 'cloud')).code).toBe(0);
  const received = [await reader.receive(), await reader.receive()];
  expect(received.map(({ topic }) => topic).sort()).toEqual(['far/too/deep/up', 'near/too/deep/down']);
  for (const { properties } of received) expect(properties?.userProperties).toBeUndefined();
  await site.sees('dead-letters', { items: [] });
  await site.sees('bridges', { items: [{ backlog: { messages: 0 } }] });
});

it('keeps dead letters, and sends the same records again to their sink alone', async () => {
  const site = await new Site().start({ direct: { durable: false }, hook: {} });
  await site.publish(numbered(3));
  await site.sees('dead-letters', { items: ['direct', 'hook'].map(source => ({ source, messages: 3 })) });
  await site.finds('note', /^The bridge hook has 3 dead letters\.$/);
  await site.measures(/^shoalmq_dead_letters_messages\{tenant="default",source="hook"\} 3$/m);
  expect((await site.run('dead-letters')).stdout).toMatch(/^hook +default +3 /m);
  expect((await site.run('dead-letters', 'list', 'hook')).stdout).toMatch(/^ +2 .* x +device +1 +.*422/m);
  expect((await site.run('dead-letters', 'list', 'hok')).stdout).toContain('hok, but under direct, hook.');
  expect((await site.run('dead-letters', 'delete', 'hok', '--yes')).stderr).toContain(
    'but under direct, hook.',
  );
  expect((await site.run('dead-letters', 'delete', 'hook')).stderr).toContain('add --yes');
  expect((await site.run('dead-letters', 'delete', 'hook', '--yes', '--dry-run')).stdout).toContain(
    'would delete 3 dead letters',
  );
  expect((await site.run('dead-letters', 'delete', 'hook', '2')).stdout).toBe('deleted 1 dead letter\n');
  expect(await site.api.status(RESEND, { source: 'hook', number: 2 })).toBe(404);
  expect(await site.api.status(RESEND, { source: 'hook', to: 'other' })).toBe(404);

  const [own, other] = await Promise.all(
    ['default', 'other'].map(one => site.api.newKey(one, 'administrator', one)),
  );
  expect(await own.status(RESEND, { source: 'hook' })).toBe(403);
  expect(await own.status(RESEND, { source: 'queue/crew', to: 'hook' })).toBe(403);
  expect(await own.status('DELETE /api/v1/dead-letters/messages?source=hook')).toBe(403);
  for (const path of ['', '/messages?source=hook']) {
    expect((await own.send(`GET /api/v1/dead-letters${path}`)).body.items).toHaveLength(2);
    expect((await other.send(`GET /api/v1/dead-letters${path}`)).body.items).toEqual([]);
  }

  // A letter that fails again returns with its id and its time.
  const { id, publishedAtMs } = await site.sees('dead-letters/message?source=hook&number=1', { user: 'ann' });
  expect((await site.run('dead-letters', 'resend', 'hook')).stdout).toBe('sent 2 dead letters again\n');
  await site.sees('dead-letters/messages?source=hook', {
    items: [{ number: 4, id, publishedAtMs }, { number: 5 }],
  });
  site.status = 200;
  for (const [source, count] of [
    ['hook', 2],
    ['direct', 3],
  ] as const) {
    expect((await site.api.send(RESEND, { source })).body).toEqual({ count });
    for (const record of await readWhenThere(site.server, source, count))
      expect(record).toEqual(site.refused.get(record.id));
  }
  expect(await site.payloadsAt('hook', 2)).toEqual(['0', '2']);
  await site.sees('dead-letters', { items: [] });
});

it('reports the backlog of a renamed sink, refuses nobody for it, and hands it over', LONG, async () => {
  const site = await new Site().start({ old: { queueMessagesMax: 3 } });
  site.status = 503;
  await site.publish(numbered(3));
  await eventually(async () => expect(site.refused.size).toBe(3));
  expect(await site.api.status('POST /api/v1/bridges/old/hand-over', { to: 'old' })).toBe(409);
  await site.reload({ hook: {} });
  await site.sees('bridges', { items: [{ name: 'hook', state: 'connected' }], leftovers: [{ name: 'old' }] });
  await site.finds('wrong', /former bridge old, which holds 3 messages/);
  await site.measures(/^shoalmq_bridge_leftover_messages\{.*"old"\} 3$/m);
  await site.sees('clients/$bridge%2Fold', { expirySeconds: 0xffff_ffff });
  site.status = 200;
  const message = { topic: 'x', payload: 'new', qos: 1 };
  expect(await site.api.status('POST /api/v1/publish', message)).toBe(200);
  await site.sees('bridges', { items: [{ out: { forwarded: 1 } }] });
  expect(await site.run('bridges', 'hand-over', 'old', 'hook')).toMatchObject({
    stdout: 'handed 3 messages to hook\n',
    stderr: expect.stringContaining('may have written newer messages'),
  });
  expect((await readWhenThere(site.server, 'hook', 4)).slice(1)).toEqual([...site.refused.values()]);
  expect(await site.api.status('GET /api/v1/clients/$bridge%2Fold')).toBe(404);
});

it(
  'hands over no message that the new sink has collected itself, and keeps those without room',
  LONG,
  async () => {
    const site = await new Site().start({ old: {} });
    site.status = 503;
    await site.publish(numbered(5));
    await site.reload({ hook: {}, small: { queueMessagesMax: 2, topics: [{ filter: 'y' }] } });
    const { items } = await site.sees('bridges', { items: [{ state: 'connected' }, { state: 'connected' }] });
    await eventually(async () =>
      expect((await site.sees('status', {})).atMs).toBeGreaterThan(items[0].subscribedAtMs + 1_500),
    );
    await site.publish(['both']);
    await site.sees('bridges', { items: [{ state: 'disconnected' }, {}] });
    expect((await site.run('bridges', 'hand-over', 'old', 'small')).stderr).toContain('small has no room');
    expect((await site.run('bridges', 'hand-over', 'old', 'hook')).stdout).toBe(
      'handed 3 messages to hook\n',
    );
    site.status = 200;
    expect(await site.payloadsAt('small', 2)).toEqual(['0', '1']);
    expect(await site.payloadsAt('hook', 4)).toEqual(['2', '3', '4', 'both']);
  },
);

it('puts a backlog before the newer messages of a failing sink, which keep their ids', LONG, async () => {
  const payloads = numbered(600);
  const site = await new Site().start({ old: {} });
  site.status = 503;
  await site.publish(payloads.slice(0, 300));
  await site.reload({ hook: {} });
  const { items } = await site.sees('bridges', { items: [{ name: 'hook', state: 'connected' }] });
  await eventually(async () =>
    expect((await site.sees('status', {})).atMs).toBeGreaterThan(items[0].subscribedAtMs + 1_500),
  );
  await site.publish(payloads.slice(300));
  await site.sees('bridges', { items: [{ state: 'disconnected' }] });
  expect(await site.run('bridges', 'hand-over', 'old', 'hook')).toMatchObject({ code: 0, stderr: '' });
  site.status = 200;
  const records = await readWhenThere(site.server, 'hook', payloads.length);
  expect(records.map(({ payload }) => `${payload}`)).toEqual(payloads);
  expect(records.map(({ id }) => id)).toEqual(expect.arrayContaining([...site.refused.keys()]));
});

it('sends a job to another queue only if a worker can take it there', LONG, async () => {
  const queues = { crew: { filter: 'x', ageSecondsMax: 1 }, repair: { filter: 'repair/#' } };
  const site = await new Site().start({}, { queues });
  await site.publish(['job']);
  await site.sees('dead-letters', { items: [{ messages: 1 }] });
  const resend = () => site.run('dead-letters', 'resend', 'queue/crew', '--to', 'queue/repair');
  expect(await resend()).toMatchObject({ code: 1, stderr: expect.stringContaining('$share/repair/#') });
  const worker = await connect(at(site.port), { version: 5 });
  await worker.subscribe('$share/repair/#', { qos: 1 });
  expect((await resend()).stdout).toBe('sent 1 dead letter again\n');
  await worker.receive({ topic: 'x', payload: 'job' });
});

it('keeps the messages in memory through reloads', LONG, async () => {
  const sinks = (password: string) => ({ direct: { password, durable: false }, hook: { password } });
  const site = await new Site().start(sinks('a'));
  site.server.statusOf = (_, { authorization }) => (authorization === 'Bearer c' ? 200 : 401);
  await site.publish(numbered(5), 0);
  const waiting = { state: 'disconnected', backlog: { messages: 5 } };
  await site.sees('bridges', { items: [waiting, waiting] });
  for (const password of ['b', 'c']) await site.reload(sinks(password));
  for (const name of ['direct', 'hook']) expect(await site.payloadsAt(name, 5)).toEqual(numbered(5));
});

it('drops bad messages whose dead letters have no room, once the target has stored another', async () => {
  const site = await new Site().start(
    { hook: { topics: [{ filter: '+' }] } },
    { limits: { deadLetterBytesMax: 4_000 } },
  );
  await site.publish(numbered(5, 1_000));
  await site.sees('bridges', { items: [{ backlog: { messages: 2 }, out: { dropped: { dead_letter: 3 } } }] });
  site.server.statusOf = records => (records.some(({ payload }) => payload.length > 100) ? 422 : 200);
  await site.device.publish('y', 'good', { qos: 1 });
  await site.sees('bridges', {
    items: [{ backlog: { messages: 0 }, out: { forwarded: 1, dropped: { dead_letter: 3, refused: 2 } } }],
  });
  await site.measures(/^shoalmq_drops_total\{reason="queue_full".* 2$/m);
  await site.finds('wrong', /bridge hook .* are dropped/);

  // A message with a 502 is not dropped, and the operator can skip it once its dead letter has room.
  const skip = (name = 'hook') => site.run('bridges', 'skip', name);
  expect((await skip()).stderr).toContain('no message waits');
  expect((await skip('other')).stderr).toContain('there is no bridge');
  site.server.statusOf = records => (records.some(({ payload }) => payload.length > 100) ? 502 : 200);
  await site.publish([...numbered(1, 1_000), 'next']);
  const { findings } = await site.finds('wrong', /holds back the topic x.*502/);
  expect(JSON.stringify(findings)).toContain('shoalmq bridges skip hook');
  expect(await skip()).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('dead-letters delete hook'),
  });
  const bound = await site.api.newKey('bound', 'administrator', 'default');
  expect(await bound.status('POST /api/v1/bridges/hook/skip')).toBe(403);
  await site.run('dead-letters', 'delete', 'hook', '--yes');
  expect((await skip()).stdout).toBe('moved a message on x to the dead letters of hook\n');
  expect(await site.payloadsAt('hook', 2)).toEqual(['good', 'next']);
  await site.sees('dead-letters/messages?source=hook', {
    items: [{ reason: expect.stringContaining('operator') }],
  });
});

it(
  'keeps failed messages in their queue while the dead letters have no room, and deletes old letters if a limit is set',
  LONG,
  async () => {
    const sinks = { hook: {} };
    const site = await new Site().start(sinks, { limits: { deadLetterBytesMax: 4_000 } });
    const session = 'clients/$bridge%2Fdead%2Fhook';
    await site.publish(numbered(5, 1_000));
    await site.sees('dead-letters/messages?source=hook', { items: [1, 2, 3].map(number => ({ number })) });
    await site.sees('bridges', {
      items: [{ backlog: { messages: 2 }, out: { dropped: { dead_letter: 3 } } }],
    });
    await site.finds('wrong', /bridge hook .* hold up its backlog/);
    await site.sees(session, { expirySeconds: 0xffff_ffff });
    site.status = 200;
    expect(await site.payloadsAt('hook', 2)).toEqual(numbered(5, 1_000).slice(3));
    await site.api.send(RESEND, { source: 'hook' });
    expect((await site.payloadsAt('hook', 5)).sort()).toEqual(numbered(5, 1_000));
    site.status = 422;
    await site.publish(numbered(1, 5_000));
    await site.sees('dead-letters', { items: [{ messages: 1, isFull: true }] });
    await site.reload(sinks, { limits: { deadLetterSecondsMax: 1 } });
    await site.sees('dead-letters', { items: [] });
    await site.measures(/^shoalmq_drops_total\{reason="expired".* 1$/m);
    await site.reload(sinks, { limits: { deadLetterSecondsMax: 2 } });
    await site.sees(session, { expirySeconds: 122 });
  },
);

it(
  "keeps a queue's dead letters through a kill, a backup and a move, and deletes them with the queue",
  LONG,
  async () => {
    const site = await new Site().start({});
    await site.api.send('PUT /api/v1/queues/crew', { filter: 'x', ageSecondsMax: 1 });
    await site.publish(numbered(2));
    await site.sees('queues/crew', { depth: { messages: 0 } });
    const path = 'dead-letters/messages?source=queue/crew';
    const letters = await site.sees(path, {
      items: [{ clientId: 'device' }, { reason: expect.stringContaining('1 s') }],
    });
    await site.api.send('PUT /api/v1/queues/crew', { filter: 'x' });
    await site.broker.kill9();
    await site.broker.launch();
    const backup = join(site.broker.folder, 'backup');
    expect(await site.api.run('backup', backup)).toMatchObject({ code: 0 });
    const restored = await new Site().start({});
    expect(await restored.api.run('restore', backup)).toMatchObject({ code: 0 });
    expect(await restored.api.run('traffic', 'place', 'default', 'gold')).toMatchObject({ code: 0 });
    await restored.sees(path, letters);
    const owner = await restored.api.newKey('owner', 'administrator', 'default');
    expect((await owner.send(RESEND, { source: 'queue/crew', number: 2 })).body).toEqual({ count: 1 });
    const { oldest } = await restored.sees('queues/crew', { oldest: { topic: 'x' } });
    expect(oldest.publishedAtMs).toBeGreaterThan(letters.items[1].givenUpAtMs);
    const worker = await connect(at(restored.port), { version: 5 });
    await worker.subscribe('$queue/crew', { qos: 1 });
    await worker.receive({ topic: 'x', payload: '1' });
    await owner.send('DELETE /api/v1/queues/crew');
    await restored.sees('dead-letters', { items: [] });
  },
);
