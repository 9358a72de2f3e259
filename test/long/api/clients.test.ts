/** An operator's view of one node with several mqtt threads, tenants and an ACL, by the API and by the commands. */
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { findAdmin } from '../../../src/admin/api/io/client.js';
import { setPassword } from '../../../src/broker/auth/io/password-edit.js';
import { loadConfig } from '../../../src/broker/config/config.js';
import { clientsSuite } from '../../e2e/clients-suite.js';
import { type Broker, runCli, useBroker } from '../../support/e2e/broker.js';
import { attempt, type ConnectOptions, connect, unique } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Operator, pathOf } from '../../support/e2e/operator.js';

const NODE = { 'node.name': 'lone', 'admin.enabled': true, 'admin.port': 0, 'threads.mqtt': 2 };
const dataDirOf = (broker: Broker) => `node.dataDir=${join(broker.dataDir, 'data')}`;

function operatorOf(broker: Broker): Operator {
  return new Operator({ port: findAdmin(loadConfig({ set: [dataDirOf(broker)], env: {} }), {}) });
}

describe('one node', () => {
  const broker = useBroker({
    set: {
      ...NODE,
      'limits.queueMessagesMax': 5,
      'limits.connectionBufferBytesMax': 65_536,
      'limits.burstBytesMax': 0,
    },
  });
  const client = (options: ConnectOptions = {}) => connect(broker, { version: 5, ...options });
  const run = (line: string, input = '') => runCli([...line.split(' '), '--set', dataDirOf(broker)], input);
  clientsSuite(() => ({ node: () => ({ name: 'lone', broker }), operator: operatorOf(broker) }));

  it.each([0, 600])('reports a full queue and its drops, with a session expiry of %i s', async expiry => {
    const operator = operatorOf(broker);
    const topic = unique('full/');
    const device = await client({ expiry, properties: { receiveMaximum: 1 } });
    await device.subscribe(topic, { qos: 1 });
    const messages = Array.from({ length: 8 }, (_, at) => ({ topic, payload: `${at}`, qos: 1 }));
    const { results } = await operator.ask('POST /publish/bulk', {}, { messages });
    // The message in flight counts against the queue of a stored session only.
    const queueDropped = expiry === 0 ? 2 : 3;
    expect(results.filter((result: string) => result === 'refused')).toHaveLength(queueDropped);
    await operator.sees(device.clientId, { queueDropped, queuedMessages: 7 - queueDropped });
    expect(await operator.all(`${pathOf(device.clientId)}/queue`, { limit: 2 })).toHaveLength(5);
    expect(await operator.explain(device.clientId, topic)).toMatchObject({
      verdict: 'no',
      reason: 'queue-full',
    });
  });

  it('counts every message of a burst, and the bytes on the wire', async () => {
    const topic = unique('burst/');
    const [reader, writer] = [await client(), await client()];
    await reader.subscribe(topic);
    await writer.publish(topic, 'first');
    await reader.receive();
    const operator = operatorOf(broker);
    const before = await operator.sees(reader.clientId, {});
    const { connection } = await operator.sees(writer.clientId, {});
    const packet = writer.encode({ cmd: 'publish', topic, payload: 'x', qos: 0, retain: false, dup: false });
    writer.sendBytes(Buffer.concat(Array(50).fill(packet)));
    await reader.receiveTexts(50);
    const received = {
      messages: [51, 0, 0],
      packets: 52,
      bytes: connection.received.bytes + 50 * packet.length,
    };
    await operator.sees(writer.clientId, { connection: { received } });
    const sent = { messages: [51, 0, 0], bytes: before.connection.sent.bytes + 50 * packet.length };
    await operator.sees(reader.clientId, { connection: { sent } });
  });

  it('names a subscriber that does not read', async () => {
    const operator = operatorOf(broker);
    const topic = unique('flood/');
    const device = await client();
    await device.subscribe(topic);
    device.wire.pause();
    await eventually(async () => {
      await operator.ask('POST /publish', {}, { topic, payload: 'x'.repeat(900_000) });
      expect(await operator.explain(device.clientId, topic)).toMatchObject({
        verdict: 'no',
        reason: 'slow-subscriber',
      });
      expect(await operator.all('/slowest-subscribers')).toMatchObject([{ clientId: device.clientId }]);
    });
  });

  it('leaves a delayed will alone, unless the session is ended', async () => {
    const operator = operatorOf(broker);
    const topic = unique('will/');
    const watcher = await client();
    await watcher.subscribe(topic);
    const device = await client({
      expiry: 600,
      will: { topic, payload: Buffer.from('gone'), properties: { willDelayInterval: 500 } },
    });
    await device.hangUp();
    await operator.sees(device.clientId, { disconnectedAtMs: expect.any(Number) });
    const path = pathOf(device.clientId);
    expect(
      (await operator.send(`POST ${path}/subscribe`, {}, { subscriptions: [{ filter: 'a' }] })).status,
    ).toBe(409);
    await operator.ask(`DELETE ${path}/session`);
    await watcher.receive({ payload: 'gone' });
  });

  it('pages through many clients and subscriptions, and kicks by a filter', async () => {
    const operator = operatorOf(broker);
    const prefix = `${unique('many')}-`;
    const ids = Array.from({ length: 450 }, (_, at) => `${prefix}${at}`);
    const devices = await Promise.all(
      ids.map((clientId, at) => client({ clientId, expiry: 600 * (at % 2) })),
    );
    const filters = ids.map(id => `${id}/#`);
    await devices[1].subscribe(filters);
    expect(await operator.ids({ prefix, limit: 300 })).toEqual(ids.toSorted());
    const subscriptions = await operator.all('/subscriptions', { clientId: ids[1], limit: 300 });
    expect(subscriptions.map(({ filter }) => filter)).toEqual(filters.toSorted());
    expect(await operator.all('/subscriptions', { filter: filters[7] })).toMatchObject([
      { clientId: ids[1] },
    ]);
    expect(await operator.ask('POST /kick', {}, { filter: { prefix } })).toEqual({
      kicked: 450,
      missing: [],
    });
    await eventually(async () => expect(await operator.ids({ prefix })).toHaveLength(225));
  });

  it('refuses bad input with a sentence, and publishes nothing of an invalid bulk', async () => {
    const operator = operatorOf(broker);
    const topic = unique('bad/');
    const reader = await client();
    await reader.subscribe(topic);
    const good = { topic, payload: '' };
    const refusals: [string, object, object | undefined, string][] = [
      ['POST /publish/bulk', {}, { messages: [good, { ...good, topic: 'a/+' }] }, 'message 2: the topic'],
      ['POST /publish', {}, { ...good, topic: '$SYS/x' }, 'cannot be published to'],
      ['POST /publish', {}, { topic }, 'payload'],
      ['POST /publish', {}, { topic, payloadBase64: '?' }, 'Base64'],
      ['POST /publish', {}, { ...good, payload: 'x'.repeat(1_048_576) }, 'limits.packetBytesMax'],
      ['POST /publish', {}, { ...good, properties: { contentType: 'a\0' } }, 'U+0000'],
      ['POST /kick', {}, { filter: {} }, '"all": true'],
      ['GET /clients', { prefix: 'a\0' }, undefined, 'U+0000'],
      ['GET /clients', { cursor: '?' }, undefined, 'cursor'],
      ['GET /retained', { filter: '$share/g/a' }, undefined, 'shared'],
    ];
    for (const [request, query, body, words] of refusals)
      expect(await operator.once(request, query, body)).toEqual({
        status: 400,
        body: { error: expect.stringContaining(words) },
      });
    await reader.expectNoMore();
    const long = 'é'.repeat(900);
    for (const path of [
      '/clients',
      '/subscriptions',
      '/retained',
      '/retained/children',
      `${pathOf(reader.clientId)}/queue`,
    ])
      for (const cursor of ['____', 'AAAA', Buffer.from(long.repeat(3)).toString('base64url')])
        await operator.ask(`GET ${path}`, { cursor });
    expect((await operator.once(`GET ${pathOf(long)}`)).status).toBe(404);
  });

  it('serves the commands, which keep control characters from the terminal', async () => {
    const topic = unique('cli/');
    const device = await client({ clientId: 'cli-1', username: 'eve\u001b[2J' });
    await device.subscribe(topic);
    expect((await run('clients list cli-')).stdout).toMatch(
      /^CLIENT .*\ncli-1 +connected for \d+ s +lone +eve\?\[2J +127\.0\.0\.1 +clean +1 +0\n$/,
    );
    expect(await run(`publish ${topic} - --retain --qos 1 --property a=b`, 'on\n')).toMatchObject({
      code: 0,
      stdout: 'published and retained\n',
    });
    expect((await device.receive({ payload: 'on\n' })).properties).toMatchObject({
      userProperties: { a: 'b' },
    });
    expect((await run('clients show cli-1')).stdout).toMatch(/^to client +1 message \(1 at QoS 0\)/m);
    expect((await run(`explain cli-1 ${topic}`)).stdout).toMatch(/^Yes: /);
    expect((await run(`retained get ${topic}`)).stdout).toBe('on\n');
    expect(JSON.parse((await run('retained list cli/# --json')).stdout).items).toMatchObject([{ topic }]);
    expect(await run('retained delete cli/#')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('--yes'),
    });
    expect((await run('retained delete cli/# --yes')).stdout).toBe('deleted 1 retained message\n');
    expect((await run('clients kick cli-1')).code).toBe(0);
    await device.expectRefused(0x98);
    expect(await run('clients show cli-1')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('ended by the operator'),
    });
  });
});

describe('one node with tenants and an ACL', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'shoalmq-clients-'));
  const [passwordFile, aclFile] = [join(directory, 'passwords'), join(directory, 'acl')];
  afterAll(() => rmSync(directory, { recursive: true }));
  for (const user of ['ann', 'acme/bob']) await setPassword(passwordFile, user, 'secret', 'argon2');
  const rules = 'user acme/bob\ntopic #\nuser ann\ntopic read home/#\ntopic deny home/safe\n';
  const broker = useBroker({ set: { ...NODE, 'auth.passwordFile': passwordFile, 'auth.aclFile': aclFile } });
  writeFileSync(aclFile, rules);
  const login = (username: string, clientId: string) =>
    connect(broker, { version: 5, username, password: 'secret', clientId, expiry: 600 });

  it('keeps tenants apart, and says so', async () => {
    const operator = operatorOf(broker);
    const [ann, bob] = [await login('ann', 'same'), await login('acme/bob', 'same')];
    await (await login('acme/bob', 'only-acme')).disconnect();
    for (const device of [ann, bob]) await device.subscribe('home/door');
    const names = async (query = {}) =>
      (await operator.all('/clients', { limit: 1, ...query })).map(
        ({ tenant, clientId }) => `${tenant}/${clientId}`,
      );
    expect(await names()).toEqual(['acme/only-acme', 'acme/same', 'default/same']);
    const { cursor } = await operator.ask('GET /clients', { limit: 1 });
    expect((await operator.ask('GET /clients', { tenant: 'default', cursor })).items).toMatchObject([
      { tenant: 'default' },
    ]);
    expect((await operator.ask('GET /clients', { tenant: 'acme', limit: 2 })).cursor).toBeUndefined();
    expect(await operator.explain('only-acme', 'home/door')).toMatchObject({ reason: 'another-tenant' });
    await operator.ask(
      'POST /publish',
      { tenant: 'acme' },
      { topic: 'home/door', payload: 'acme', qos: 1, retain: true },
    );
    await bob.receive({ payload: 'acme' });
    expect(await operator.all('/retained')).toEqual([]);
    await operator.ask('POST /kick', { tenant: 'acme' }, { filter: { all: true } });
    await bob.expectRefused(0x98);
    await operator.ask('POST /publish', {}, { topic: 'home/door', payload: 'default' });
    await ann.receive({ payload: 'default' });
  });

  it('names the rule that denies a topic, and the refusal of a CONNECT', async () => {
    const operator = operatorOf(broker);
    const device = await login('ann', 'reader');
    expect(await device.subscribe(['home/lamp', 'home/#'])).toEqual([0, 0x87]);
    const denied = (words: string) => ({ reason: 'denied', summary: expect.stringContaining(words) });
    expect(await operator.explain('reader', 'home/safe')).toMatchObject(denied('"deny home/safe"'));
    expect(await operator.explain('reader', 'garden')).toMatchObject(
      denied('no rule of the ACL file lets user "ann"'),
    );
    expect(await operator.explain('reader', 'home/window')).toMatchObject(denied('"home/#"'));
    const { results } = await operator.ask(
      `POST ${pathOf('reader')}/subscribe`,
      {},
      { subscriptions: [{ filter: 'garden' }] },
    );
    expect(results).toMatchObject([{ reasonCode: 0x87 }]);
    expect(await operator.all('/receivers', { topic: 'home/lamp' })).toHaveLength(1);
    writeFileSync(aclFile, `${rules}topic deny home/lamp\n`);
    await eventually(async () =>
      expect(await operator.all('/receivers', { topic: 'home/lamp' })).toEqual([]),
    );

    await attempt(broker, { version: 5, clientId: 'stranger', username: 'ann', password: 'wrong' });
    expect((await operator.explain('stranger', 'home/lamp')).facts).toEqual([
      expect.stringContaining('refused its CONNECT'),
    ]);
    expect((await operator.once('GET /clients/stranger', { tenant: 'acme' })).body.error).toContain(
      'refused',
    );
  });
});
