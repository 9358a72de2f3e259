/** An operator sees and steers clients and messages. The suite runs unchanged on one node and on clusters. */
import { describe, expect, it } from 'vitest';
import type { Broker } from '../support/e2e/broker.js';
import { type ConnectOptions, connect, unique } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { type Operator, pathOf } from '../support/e2e/operator.js';

export interface Deployment {
  /** Returns a node that takes clients. Numbers beyond the last node begin again. */
  node(at: number): { readonly name: string; readonly broker: Broker };
  readonly operator: Operator;
}

const base64 = (text: string) => Buffer.from(text).toString('base64');
const persistent = (clientId: string) => ({ clientId, clean: false, expiry: 600 });

export function clientsSuite(deployment: () => Deployment): void {
  const client = (at: number, options: ConnectOptions = {}) =>
    connect(deployment().node(at).broker, { version: 5, ...options });

  /** Leaves a stored session with a subscription. */
  async function absent(clientId: string, filter: string) {
    const device = await client(1, persistent(clientId));
    await device.subscribe(filter, { qos: 1 });
    await device.disconnect();
    return deployment().operator.sees(clientId, { connected: false, disconnectedAtMs: expect.any(Number) });
  }

  describe('an operator', () => {
    it('pages through connections and sessions in the order of UTF-8, and searches them', async () => {
      const { operator, node } = deployment();
      const prefix = `${unique('list')}-`;
      const ids = ['a', 'a/b', 'b', 'c', '\uff5e', '\u{1f41f}'].map(name => prefix + name);
      for (const at of [0, 5]) await client(at, { clientId: ids[at], username: 'ann' });
      await client(2, { ...persistent(ids[2]), version: 4 });
      for (const at of [1, 3, 4]) await absent(ids[at], 'nothing');
      expect(await operator.ids({ prefix, limit: 2 })).toEqual(ids);
      expect(await operator.ids({ prefix, connected: false })).toEqual([ids[1], ids[3], ids[4]]);
      expect(await operator.ids({ prefix, connected: true, persistent: true })).toEqual([ids[2]]);
      expect(await operator.ids({ prefix, user: 'ann', address: '127.0.0.1' })).toEqual([ids[0], ids[5]]);
      expect(await operator.ids({ prefix, protocolVersion: 4, node: node(2).name })).toEqual([ids[2]]);
      expect(await operator.ids({ contains: `${prefix.slice(1)}a` })).toEqual(ids.slice(0, 2));
      expect(await operator.ids({ prefix, tenant: 'another' })).toEqual([]);
    });

    it("sees a client's counters, subscriptions and queue, and why it left", async () => {
      const { operator, node } = deployment();
      const [clientId, topic] = [unique('slow'), unique('work/')];
      const device = await client(1, {
        ...persistent(clientId),
        keepalive: 600,
        properties: { receiveMaximum: 1 },
      });
      await device.subscribe(topic, { qos: 1, id: 7 });
      await device.publish('$SYS/forbidden', 'x', { qos: 1 });
      const messages = ['1', '2', '3'].map(payload => ({ topic, payload, qos: 1 }));
      await operator.ask('POST /publish/bulk', {}, { messages });
      const { messageId } = await device.expect('publish');
      await operator.sees(clientId, {
        connected: true,
        queuedMessages: 2,
        subscriptions: [{ filter: topic, qos: 1, subscriptionId: 7, node: node(1).name }],
        inflight: [{ packetId: messageId, awaiting: 'PUBACK' }],
        connection: {
          node: node(1).name,
          address: '127.0.0.1',
          keepAliveSeconds: 600,
          received: { packets: 3, messages: [0, 1, 0], dropped: 1 },
          sent: { packets: 4, messages: [0, 1, 0], dropped: 0 },
        },
      });
      await eventually(async () =>
        expect(await operator.all('/slowest-subscribers', { limit: 100 })).toContainEqual(
          expect.objectContaining({ clientId }),
        ),
      );
      expect(await operator.explain(clientId, topic)).toMatchObject({
        verdict: 'later',
        reason: 'slow-subscriber',
        remedy: expect.stringContaining('own Receive Maximum allows only 1'),
      });

      await device.hangUp();
      await operator.sees(clientId, {
        connected: false,
        queuedMessages: 3,
        lastDisconnect: { by: 'network' },
      });
      const queue = await operator.all(`${pathOf(clientId)}/queue`, { limit: 2 });
      expect(queue.map(({ payloadBase64 }) => payloadBase64)).toEqual(['1', '2', '3'].map(base64));
      const largest = await operator.all('/largest-queues', { limit: 100 });
      expect(largest).toContainEqual(expect.objectContaining({ clientId, queuedMessages: 3 }));
    });

    it('kicks a client, refers it to another server, and ends its session', async () => {
      const { operator } = deployment();
      const clientId = unique('kicked');
      const path = pathOf(clientId);
      const first = await client(1, persistent(clientId));
      await operator.ask(`POST ${path}/kick`, {}, { serverReference: 'other:1883', reason: 'maintenance' });
      const { reasonCode, properties } = await first.expect('disconnect');
      expect([reasonCode, properties]).toEqual([
        0x9c,
        { serverReference: 'other:1883', reasonString: 'maintenance' },
      ]);
      await operator.sees(clientId, {
        connected: false,
        lastDisconnect: { by: 'server', reason: 'maintenance' },
      });
      expect((await operator.send(`POST ${path}/kick`)).status).toBe(404);

      const second = await client(2, persistent(clientId));
      expect(second.connack.sessionPresent).toBe(true);
      await operator.ask(`DELETE ${path}/session`);
      await second.expectRefused(0x98);
      await absent(clientId, 'nothing');
      await operator.ask(`DELETE ${path}/session`);
      expect((await client(0, persistent(clientId))).connack.sessionPresent).toBe(false);
    });

    it('changes the subscriptions of a client, connected or not', async () => {
      const { operator } = deployment();
      const [clientId, old, added, live] = ['device', 'old/', 'added/', 'live/'].map(unique);
      const path = pathOf(clientId);
      const { expiresAtMs } = await absent(clientId, old);
      const subscriptions = [{ filter: added, qos: 1 }, { filter: 'a/#/b' }];
      const { results } = await operator.ask(`POST ${path}/subscribe`, {}, { subscriptions });
      expect(results).toMatchObject([{ reasonCode: 1 }, { reasonCode: 0x8f }]);
      await operator.sees(clientId, { expiresAtMs, subscriptionCount: 2 });
      await operator.ask(`POST ${path}/unsubscribe`, {}, { filters: [old] });
      await operator.sees(clientId, { expiresAtMs, subscriptions: [{ filter: added }] });
      for (const topic of [old, added])
        await operator.ask('POST /publish', {}, { topic, payload: 'queued', qos: 1 });

      const device = await client(2, persistent(clientId));
      await device.receive({ topic: added, payload: 'queued' });
      await operator.ask('POST /publish', {}, { topic: live, payload: 'state', qos: 1, retain: true });
      await operator.ask(`POST ${path}/subscribe`, {}, { subscriptions: [{ filter: live }] });
      await device.receive({ topic: live, payload: 'state', retain: true });
      const removed = await operator.ask(`POST ${path}/unsubscribe`, {}, { filters: [live, old] });
      expect(removed.results).toMatchObject([{ reasonCode: 0 }, { reasonCode: 0x11 }]);
      await device.expectNoMore();
    });

    it('publishes with properties, and reads, browses and deletes retained messages', async () => {
      const { operator } = deployment();
      const root = unique('tree');
      const reader = await client(2);
      await reader.subscribe(`${root}/a`);
      const properties = {
        contentType: 'text/plain',
        correlationDataBase64: base64('7'),
        userProperties: [['unit', '°C']],
      };
      const deep = Array.from({ length: 20 }, (_, at) => `/a/${at}`);
      const messages = ['', '/a', ...deep, '/a b', '/c/d'].map(rest => ({
        topic: root + rest,
        payload: 'value',
        qos: 1,
        retain: true,
        properties,
      }));
      const { results } = await operator.ask('POST /publish/bulk', {}, { messages });
      expect(results.slice(0, 2)).toEqual(['no-subscribers', 'published']);
      expect((await reader.receive({ payload: 'value' })).properties).toMatchObject({
        contentType: 'text/plain',
        correlationData: Buffer.from('7'),
        userProperties: { unit: '°C' },
      });
      expect(await operator.ask('GET /retained/message', { topic: `${root}/a` })).toMatchObject({
        payloadBase64: base64('value'),
        properties,
      });
      expect(
        await operator.all('/retained/children', { parent: root, limit: 2, payloadBytesMax: 2 }),
      ).toMatchObject([
        { name: 'a', hasChildren: true, message: { payloadBytes: 5, payloadBase64: base64('va') } },
        { name: 'a b', hasChildren: false },
        { topic: `${root}/c`, hasChildren: true },
      ]);
      expect(await operator.ask('DELETE /retained', { filter: `${root}/a/#` })).toEqual({ deleted: 21 });
      const left = await operator.all('/retained', { filter: `${root}/#`, limit: 2 });
      expect(left.map(({ topic }) => topic)).toEqual([root, `${root}/a b`, `${root}/c/d`]);
      await reader.expectNoMore();
    });

    it('learns who receives a topic, and why a client does not', async () => {
      const { operator } = deployment();
      const root = unique('home');
      const [small, member, stored] = ['a', 'b', 'c'].map(name => `${root}-${name}`);
      await (await client(1, { clientId: small, properties: { maximumPacketSize: 100 } })).subscribe(
        `${root}/+`,
      );
      await (await client(2, { clientId: member })).subscribe(`$share/workers/${root}/#`);
      await absent(stored, `${root}/x`);
      expect(await operator.all('/receivers', { topic: `${root}/x`, limit: 1 })).toMatchObject([
        { clientId: small, connected: true },
        { clientId: member, group: 'workers' },
        { clientId: stored, connected: false },
      ]);
      const outcome = async (clientId: string, topic: string, query = {}) => {
        const { verdict, reason } = await operator.explain(clientId, topic, query);
        return `${verdict} ${reason}`;
      };
      // The fixed header, the topic's length and the length of the properties take five bytes.
      const fitting = 100 - 5 - `${root}/x`.length;
      expect(await outcome(small, `${root}/x`, { payloadBytes: fitting })).toBe('yes delivered');
      expect(await outcome(small, `${root}/x`, { payloadBytes: fitting + 1 })).toBe('no packet-too-large');
      expect(await outcome(member, `${root}/x`)).toBe('yes delivered');
      await (await client(1)).subscribe(`$share/workers/${root}/#`);
      expect(await outcome(member, `${root}/x`)).toBe('maybe shared-group');
      expect(await outcome(stored, `${root}/x`)).toBe('later not-connected');
      expect(await outcome(stored, `${root}/x`, { qos: 0 })).toBe('no not-connected');
      expect(await outcome(`${root}-nobody`, `${root}/x`)).toBe('no not-connected');
      expect(await operator.explain(stored, `${root}/X`)).toMatchObject({
        reason: 'no-subscription',
        remedy: expect.stringContaining('upper and lower case'),
      });
    });

    it('learns that the copy of a shared group may overtake one that waits', async () => {
      const topic = unique('slow');
      const slow = await client(1, { clientId: topic, properties: { receiveMaximum: 1 } });
      const rival = await client(2);
      await slow.subscribe(topic, { qos: 1 });
      await rival.publish(topic, 'unacknowledged', { qos: 1 });
      await slow.expect('publish');
      const explain = () => deployment().operator.explain(topic, topic);
      const fact = [expect.stringContaining('another copy at once')];
      expect(await explain()).toMatchObject({ verdict: 'later', facts: expect.not.arrayContaining(fact) });
      for (const member of [slow, rival]) await member.subscribe(`$share/workers/${topic}`, { qos: 0 });
      expect(await explain()).toMatchObject({ verdict: 'later', facts: expect.arrayContaining(fact) });
    });

    it('sees the backlog of a shared group with its members, and ends the group once it is forgotten', async () => {
      const { operator, node } = deployment();
      const topic = unique('fleet');
      const name = `$share/ingest/${topic}`;
      const path = `/lag/group/${encodeURIComponent(name)}`;
      const [stored, clean] = [`${topic}-stored`, `${topic}-clean`];
      const sees = (expected: object) =>
        eventually(async () => expect(await operator.ask(`GET ${path}`)).toMatchObject(expected));
      const member = await client(2, { clientId: clean, properties: { receiveMaximum: 1 } });
      await member.subscribe([name, `${topic}/news`], { qos: 1 });
      const device = await client(0);
      for (const level of ['', '/news', '', '']) await device.publish(topic + level, 'x', { qos: 1 });
      await sees({ messages: 3, members: [{ clientId: clean, messages: 3, connected: true }] });
      await absent(stored, name);
      expect((await operator.send(`DELETE ${path}`)).status).toBe(409);
      await member.disconnect();
      const offline = { clientId: stored, connected: false, messages: 3, oldestAgeMs: expect.any(Number) };
      await sees({ messages: 3, offlineMembers: 1, members: [offline] });
      expect(await node(1).broker.metric('shoalmq_lag_messages', new RegExp(`${topic}"`))).toBe(3);
      expect(await operator.ask('GET /lag', { contains: topic, tenant: 'another' })).toMatchObject({
        total: 0,
      });
      const wouldDelete = { messages: 3, sessions: 1 };
      expect(await operator.ask(`DELETE ${path}`, { dryRun: true })).toMatchObject({ wouldDelete });
      expect((await operator.send(`DELETE ${path}`, { accept: 'other' })).status).toBe(409);
      expect(await operator.ask(`DELETE ${path}`)).toEqual({ unsubscribed: 1, endedSessions: 1 });
      await eventually(async () => expect((await operator.send(`GET ${path}`)).status).toBe(404));
    });
  });
}
