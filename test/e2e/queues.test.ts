/** Queues on one node with two mqtt threads. test/long/connectors/queues.test.ts has a cluster and its faults. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { freePort } from '../support/e2e/broker.js';
import { type ConnectOptions, connect, type TestClient, unique } from '../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const ACL =
  'user all\ntopic #\ntopic $queue/#\ntopic $dead-letters/#\nuser some\ntopic read jobs/open/#\ntopic read $queue/crew\n' +
  'user viewer\ntopic read jobs/#\n';

const CREW = { filter: 'jobs/#', attemptsMax: 2 };

class Site {
  readonly broker: FileBroker;
  private port = 0;
  private base = {};
  writer!: TestClient;

  constructor(threads = 2) {
    this.broker = new FileBroker({ 'threads.mqtt': threads });
  }

  async start(): Promise<void> {
    const { broker } = this;
    this.port = await freePort();
    const passwordFile = broker.file('passwords', passwordsOf('all', 'some', 'none', 'viewer'));
    this.base = {
      listeners: { tcp: { host: '127.0.0.1', port: this.port }, ws: { enabled: false } },
      auth: { passwordFile, aclFile: broker.file('acl', ACL) },
    };
    await broker.write(this.base).start();
    this.writer = await this.client();
  }

  client(options: ConnectOptions = {}): Promise<TestClient> {
    return connect(at(this.port), { version: 5, username: 'all', password: 'pw', ...options });
  }

  async worker(filter: string, options: ConnectOptions = {}, qos: 0 | 1 | 2 = 1): Promise<TestClient> {
    const client = await this.client(options);
    expect(await client.subscribe(filter, { qos })).toEqual([Math.min(qos, 1)]);
    return client;
  }

  async declare(queues: object): Promise<void> {
    expect((await this.broker.reload({ ...this.base, queues })).status).toBe(200);
  }

  /** Runs `shoalmq queues`, and returns its output. */
  readonly queues = async (...words: string[]): Promise<string> => {
    const where = ['--set', `node.dataDir=${join(this.broker.dataDir, 'data')}`];
    const { code, stdout, stderr } = await runInProcess(['queues', ...words, ...where], this.broker.folder);
    expect(code, stderr).toBe(0);
    return stdout + stderr;
  };

  sees(name: string, expected: object): Promise<void> {
    return eventually(async () =>
      expect((await this.broker.api.send(`GET /api/v1/queues/${name}`)).body).toMatchObject(expected),
    );
  }
}

/** Without queues, `$queue/…` is an ordinary topic. Such a subscription joins the queue when that is declared. */
async function declareForEarlyWorker(site: Site): Promise<void> {
  const early = await site.worker('$queue/crew');
  const viewer = await site.worker('$share/crew/jobs/#', { username: 'viewer' });
  await site.writer.publish('$queue/crew', 'ordinary', { qos: 1 });
  await early.receive({ payload: 'ordinary' });
  expect(site.broker.log()).toContain('names a queue that does not exist');
  await site.declare({ crew: CREW });
  await site.sees('crew', { state: 'running', members: 1 });
  expect(await viewer.subscribe('$share/crew/jobs/#')).toEqual([0x87]);
  expect((await site.broker.api.send('GET /api/v1/refusals')).body.items).toMatchObject([
    {
      remedy: expect.stringContaining('both rules that are named beside it'),
      clients: [
        { detail: expect.stringContaining('"allow subscribe $queue/crew" and "allow subscribe jobs/#"') },
      ],
    },
  ]);
  await viewer.disconnect();
  // The worker and the writer are clients, and the queue's own session is none.
  await eventually(async () =>
    expect((await site.broker.api.send('GET /api/v1/stats')).body.total.connections).toBe(2),
  );
  await site.writer.publish('jobs/a', 'first', { qos: 1 });
  await early.receive({ topic: 'jobs/a', payload: 'first' });
  expect(await early.subscribe(['$queue/crow', '$queue/crew/other/#'])).toEqual([0x8f, 0x8f]);
  expect(await early.unsubscribe('$queue/crew')).toEqual([0]);
}

async function serveEveryKindOfMember(site: Site): Promise<void> {
  const kinds = [
    ['$share/crew/jobs/#', { version: 3 }, 1],
    ['$queue/crew', { version: 4, clean: false, clientId: unique('kept') }, 2],
    ['$queue/crew/jobs/#', { expiry: 60 }, 1],
    ['$queue/crew/jobs/+', {}, 0],
  ] as const;
  for (const [filter, options, qos] of kinds) {
    for (const sent of [0, 1, 2] as const) await site.writer.publish('jobs/a', `${sent}`, { qos: sent });
    await site.sees('crew', { depth: { messages: 3 }, oldest: { topic: 'jobs/a' } });
    const worker = await site.worker(filter, options, qos);
    await site.writer.publish('jobs/a', 'live', { qos: 1 });
    expect(await worker.receiveTexts(4)).toEqual(['0', '1', '2', 'live']);
    await site.sees('crew', { members: 1, depth: { messages: 0 } });
    await worker.expectNoMore();
    await worker.disconnect();
    // Jobs have no order across workers, and the queue hears of the departure later than the client does.
    await site.sees('crew', { members: 0 });
  }
  await eventually(async () =>
    expect(await site.broker.metric('shoalmq_memory_account_bytes', /"jobs",kind="used"/)).toBe(0),
  );
}

async function giveUpAfterAttempts(site: Site): Promise<void> {
  const reader = await site.worker('$dead-letters/#');
  const first = await site.worker('$queue/crew');
  await site.writer.publish('jobs/bad', 'poison', { qos: 1 });
  await first.expect('publish', { payload: 'poison' });
  first.drop();
  const second = await site.worker('$queue/crew');
  const { messageId } = await second.expect('publish', { payload: 'poison' });
  second.send({ cmd: 'puback', messageId: messageId!, reasonCode: 0x99 });
  const letter = await reader.receive({ topic: '$dead-letters/queue/crew', payload: 'poison' });
  expect(letter.properties?.userProperties).toMatchObject({
    'dead-letter-reason': 'attempt 2 was the last, and the member refused it with reason code 0x99',
    'dead-letter-topic': 'jobs/bad',
  });
  await second.disconnect();
}

async function checkRightsOfEachJob(site: Site): Promise<void> {
  expect(await (await site.client({ username: 'none' })).subscribe('$queue/crew')).toEqual([0x87]);
  const limited = await site.worker('$queue/crew', { username: 'some' });
  await site.writer.publish('jobs/secret', 'secret', { qos: 1 });
  await site.writer.publish('jobs/open/1', 'open', { qos: 1 });
  await limited.receive({ payload: 'open' });
  await site.sees('crew', { depth: { messages: 1 }, oldest: { topic: 'jobs/secret', isUnwanted: true } });
  const explain = async (topic: string) =>
    (await site.broker.api.send(`GET /api/v1/clients/${limited.clientId}/explain?topic=${topic}`)).body;
  expect(await explain('jobs/secret')).toMatchObject({ verdict: 'no' });
  expect(await explain('jobs/open/2')).toMatchObject({
    verdict: 'maybe',
    summary: expect.stringContaining('queue "crew"'),
  });
  site.broker.file('acl', ACL.replace('jobs/open/#', 'jobs/other'));
  await site.declare({ crew: CREW });
  await site.writer.publish('jobs/open/2', 'revoked', { qos: 1 });
  await site.writer.publish('jobs/other', 'granted', { qos: 1 });
  await limited.receive({ payload: 'granted' });
  expect(await (await site.worker('$queue/crew')).receiveTexts(2).then(all => all.sort())).toEqual([
    'revoked',
    'secret',
  ]);
  expect(limited.unread).toEqual([]);
}

async function keepJobsOfLeavingWorkers(site: Site): Promise<void> {
  await site.broker.api.send('PUT /api/v1/queues/scan', { filter: 'scan/#', attemptsMax: 2 });
  const stranger = await site.worker('$share/scan/other/#');
  for (const text of 'abc') await site.writer.publish('scan/1', text, { qos: 1 });
  let failedAttempts = 0;
  const firstIds = new Set<number>();
  for (const expected of ['abc', 'abc', 'bc']) {
    const worker = await site.worker('$queue/scan');
    for (const payload of expected) {
      const { messageId } = await worker.expect('publish', { payload });
      if (payload === expected[0]) firstIds.add(messageId!);
    }
    await worker.disconnect();
    await site.sees('scan', { members: 0, counts: { failedAttempts: ++failedAttempts } });
  }
  expect(firstIds.size).toBeGreaterThan(1);
  await site.sees('scan', { depth: { messages: 2 } });
  await stranger.disconnect();
}

async function showAndGuardSession({ broker: { api } }: Site): Promise<void> {
  const clientId = '$bridge/queue/scan';
  expect((await api.send('GET /api/v1/largest-queues')).body.items).toContainEqual(
    expect.objectContaining({ clientId, queuedMessages: 2, expirySeconds: 0xffff_ffff }),
  );
  expect((await api.send('GET /api/v1/lag/queue/scan')).body).toMatchObject({ messages: 2 });
  const path = `/api/v1/clients/${encodeURIComponent(clientId)}/unsubscribe`;
  expect(await api.status(`POST ${path}`, { filters: ['scan/#'] })).toBe(409);
}

async function changeByCommands(site: Site): Promise<void> {
  const { queues } = site;
  expect(await queues('show', 'scan')).toMatch(/^--attempts +2$.*^scan\/1 .* b$/ms);
  await queues('update', 'scan', '--ack-timeout', '10m');
  await site.sees('scan', { attemptsMax: 2, ackTimeoutSeconds: 600 });
  expect(await queues('set', 'scan', 'scan/#', '--inflight', '3')).toContain(
    ': --attempts 2 --ack-timeout 600s;',
  );
  await queues('update', 'scan', '--age', '1h', '--yes');
  await site.sees('scan', { attemptsMax: 5, inflightMax: 3, ageSecondsMax: 3_600 });
  await queues('delete', 'scan', '--yes');
  expect(await queues('set', 'scan', 'scan/#')).toContain('"allow subscribe $queue/scan"');
  await queues('delete', 'scan');
}

async function leaveChangedQueue(site: Site): Promise<void> {
  const worker = await site.worker('$queue/crew');
  await site.declare({ crew: { ...CREW, filter: 'jobs/+' } });
  await site.sees('crew', { filter: 'jobs/+', state: 'running' });
  expect(await worker.unsubscribe('$queue/crew')).toEqual([0]);
}

async function suspendTenant({ broker: { api } }: Site): Promise<void> {
  const path = '/api/v1/queues/paused?tenant=acme';
  await api.send(`PUT ${path}`, { filter: 'jobs/#' });
  expect(await api.status('PUT /api/v1/tenants/acme', { suspended: true })).toBe(200);
  await eventually(async () => expect((await api.send(`GET ${path}`)).body.state).toBe('unavailable'));
  expect(JSON.stringify((await api.send('GET /cluster/doctor')).body.findings)).not.toContain('queue paused');
  expect(await api.status(`DELETE ${path}`)).toBe(204);
}

async function boundAndDelete(site: Site): Promise<void> {
  const { api } = site.broker;
  expect(await api.status('PUT /api/v1/queues/crew', { filter: 'jobs/#' })).toBe(409);
  const declared = await api.send('PUT /api/v1/queues/mail', {
    filter: 'mail/#',
    messagesMax: 1,
    whenFull: 'refuse',
  });
  expect(declared.body).toMatchObject({ state: 'running', source: 'api' });
  expect(await site.writer.publish('mail/1', 'kept', { qos: 1 })).toBe(0);
  expect(await site.writer.publish('mail/2', 'refused', { qos: 1 })).toBe(0x97);
  expect(await api.status('POST /api/v1/publish', { topic: 'mail/3', payload: '', qos: 0 })).toBe(503);
  await eventually(() => expect(site.broker.log()).toContain("raise the queue's messagesMax"));
  expect(await site.broker.metric('shoalmq_queue_depth_messages', /queue="mail"/)).toBe(1);
  expect(await api.status('DELETE /api/v1/queues/mail')).toBe(204);
  await site.declare({});
  const { body } = await api.send('GET /api/v1/queues');
  expect(body).toMatchObject({ items: [], leftovers: [{ name: 'crew' }] });
}

it('a queue keeps jobs for members of every kind, within their rights and its limits', async () => {
  const site = new Site();
  await site.start();
  await declareForEarlyWorker(site);
  await serveEveryKindOfMember(site);
  await giveUpAfterAttempts(site);
  await checkRightsOfEachJob(site);
  await keepJobsOfLeavingWorkers(site);
  await showAndGuardSession(site);
  await changeByCommands(site);
  await leaveChangedQueue(site);
  await suspendTenant(site);
  await boundAndDelete(site);
});

/** The blocked publisher has more jobs than a runner keeps in memory. */
async function passBlockedKey(site: Site): Promise<void> {
  const texts = Array.from({ length: 10_500 }, (_, at) => `${at}`);
  const device = await site.client({ clientId: 'pump-7', version: 4 });
  for (let at = 0; at < texts.length; at += 500) {
    const ids = texts.slice(at, at + 500).map(text => device.post('jobs/a', text, { qos: 1 }));
    for (const messageId of ids) await device.expect('puback', { messageId });
  }
  await site.writer.publish('jobs/a', 'other', { qos: 1 });
  const careful = await site.worker('$queue/crew');
  const { messageId } = await careful.expect('publish', { payload: '0' });
  await careful.receive({ payload: 'other' });
  careful.send({ cmd: 'puback', messageId: messageId!, reasonCode: 0x80 });
  await site.sees('crew', { blockingKey: { key: 'pump-7', cause: 'failed', jobs: texts.length } });
  expect(await site.queues('show', 'crew')).toMatch(
    /a failed job of the publisher "pump-7" holds back 10,?499 later jobs.*^--order +publisher$/ms,
  );
  careful.drop();
  const worker = await site.worker('$queue/crew', { version: 4 });
  expect(await worker.receiveTexts(texts.length)).toEqual(texts);
  await site.sees('crew', { depth: { messages: 0 } });
  await worker.disconnect();
  await site.sees('crew', { members: 0 });
}

/** The second job may not go to the first worker, and the third must not overtake it on its way there. */
async function holdBackBehindUnreadableJob(site: Site): Promise<void> {
  for (const topic of ['jobs/open/1', 'jobs/secret', 'jobs/open/3'])
    await site.writer.publish(topic, 'job', { qos: 1 });
  const restricted = await site.worker('$queue/crew', { version: 4, username: 'some' });
  await restricted.receive({ topic: 'jobs/open/1' });
  await site.sees('crew', { oldest: { topic: 'jobs/secret', isUnwanted: true }, inflight: 0 });
  await restricted.disconnect();
}

/** A new runner waits for the jobs of the last one, and disconnects a worker that does not answer them. */
async function changeSettingsWhileJobIsOut(site: Site): Promise<void> {
  const hanging = await site.worker('$queue/crew');
  await hanging.expect('publish', { topic: 'jobs/secret' });
  const next = await site.worker('$queue/crew', { version: 4 });
  await site.queues('update', 'crew', '--ack-timeout', '1s');
  await hanging.expect('disconnect', { reasonCode: 0x98 });
  await next.receive({ topic: 'jobs/secret' });
  await next.receive({ topic: 'jobs/open/3' });
}

it('an ordered queue keeps the order of each publisher, and goes on behind a blocked one', async () => {
  const site = new Site();
  await site.start();
  await site.queues('set', 'crew', 'jobs/#', '--order', 'publisher', '--attempts', '100');
  await passBlockedKey(site);
  await holdBackBehindUnreadableJob(site);
  await changeSettingsWhileJobIsOut(site);
});

it('a full queue refuses nobody while no node declares it', async () => {
  const site = new Site(1);
  const queues = { mail: { filter: 'mail/#', messagesMax: 1, whenFull: 'refuse' } };
  const publish = () => site.writer.publish('mail/1', 'job', { qos: 1 });
  await site.start();
  await site.declare(queues);
  await site.sees('mail', { state: 'running' });
  expect([await publish(), await publish()]).toEqual([0, 0x97]);
  await site.declare({});
  await eventually(async () => expect(await publish()).toBe(0x10));
  await site.declare(queues);
  await site.sees('mail', { state: 'running', depth: { messages: 1 } });
  expect(await publish()).toBe(0x97);
});

it('an earlier subscription joins its queue on a node with one mqtt thread too', {
  tags: ['long'],
}, async () => {
  const site = new Site(1);
  await site.start();
  await declareForEarlyWorker(site);
});

it('a queue serves a member that may read only its very filter, on a node that stores no sessions of clients', async () => {
  const broker = new FileBroker({ 'limits.sessionExpirySecondsMax': 0 });
  const port = await freePort();
  const authorizer =
    "{ version: 0, mayPublish: () => true, maySubscribe: (_, filter) => filter === 'jobs/#' }";
  const plugin = broker.file('rights.mjs', `export const hooks = { authorizer: ${authorizer} };`);
  const listeners = { tcp: { host: '127.0.0.1', port }, ws: { enabled: false } };
  await broker.write({ listeners, auth: { anonymous: true, plugin }, queues: { crew: CREW } }).start();
  const client = await connect(at(port), { version: 5 });
  await client.publish('jobs/a', 'kept', { qos: 1 });
  await client.subscribe('$share/crew/jobs/#', { qos: 1 });
  await client.receive({ payload: 'kept' });
});
