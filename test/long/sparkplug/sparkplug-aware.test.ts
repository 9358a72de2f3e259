/**
 * The mandatory statements for an MQTT server in chapter 10 of the Sparkplug specification 3.0, by their ids. The rights and
 * the protection of certificates are in test/unit/broker/mqtt/publish/certificates.test.ts.
 */
import { describe, expect, it } from 'vitest';
import { runCli, useBroker } from '../../support/e2e/broker.js';
import { connect, unique } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { openAlone, refused, run } from '../../support/long/backups.js';

const SET = { 'features.sparkplugAware': true, 'threads.mqtt': 2 };
const CERTIFICATES = '$sparkplug/certificates/';

describe.each([1, 3])('on %i nodes', count => {
  const hosts = count === 1 ? [{ broker: useBroker({ set: SET }) }] : useCluster(SET);
  const at = (node: number, options = {}) => connect(hosts[node % count]!.broker, { version: 4, ...options });
  async function reader(node: number, filter: string, qos: 0 | 1 = 1) {
    const client = await at(node);
    await client.subscribe(filter, { qos });
    return client;
  }

  describe('conformance-mqtt-aware-basic', () => {
    it.each([0, 1] as const)('conformance-mqtt-qos%i', async qos => {
      const topic = `spBv1.0/${unique('group')}/NDATA/edge`;
      const host = await reader(0, topic, qos);
      (await at(1)).post(topic, 'data', { qos });
      await host.receive({ topic, payload: 'data', qos, retain: false });
    });

    it('conformance-mqtt-will-messages', async () => {
      const topic = `spBv1.0/STATE/${unique('host')}`;
      const edge = await reader(0, topic);
      (await at(1, { will: { topic, payload: 'offline', qos: 1, retain: true } })).drop();
      await edge.receive({ topic, payload: 'offline', qos: 1, retain: false });
      await (await reader(2, topic)).receive({ payload: 'offline', qos: 1, retain: true });
    });

    it('conformance-mqtt-retained', async () => {
      const topic = `spBv1.0/STATE/${unique('host')}`;
      const host = await at(0);
      for (const state of ['first', 'second']) await host.publish(topic, state, { qos: 1, retain: true });
      await (await reader(1, topic)).receive({ payload: 'second', retain: true });
      await host.publish(topic, '', { qos: 1, retain: true });
      await (await reader(2, topic)).expectNoMoreRetained();
    });
  });

  describe.each([
    ['nbirth', 'NBIRTH/edge'],
    ['dbirth', 'DBIRTH/edge/device'],
  ])('conformance-mqtt-aware-%s', (_, rest) => {
    const payload = Buffer.from([0x08, 0xff, 0x00, 0x80]);

    it('-mqtt-topic', async () => {
      const birth = `spBv1.0/${unique('group')}/${rest}`;
      const host = await reader(0, CERTIFICATES + birth);
      (await at(1)).post(birth, payload);
      expect(await host.receive()).toMatchObject({ topic: CERTIFICATES + birth, payload });
      await host.expectNoMore();
    });

    it('-mqtt-retain', async () => {
      const birth = `spBv1.0/${unique('group')}/${rest}`;
      const host = await reader(0, birth);
      (await at(1)).post(birth, payload);
      await host.receive({ topic: birth, retain: false });
      for (let node = 0; node < 3; node++)
        expect(await (await reader(node, CERTIFICATES + birth)).receive()).toMatchObject({
          payload,
          retain: true,
        });
      await (await reader(2, birth)).expectNoMoreRetained();
    });
  });

  it('conformance-mqtt-aware-store: the most recent births of an edge node that moves, also after its death', async () => {
    const group = `spBv1.0/${unique('group')}`;
    const births = [`${group}/DBIRTH/edge/device`, `${group}/NBIRTH/edge`];
    const will = { topic: `${group}/NDEATH/edge`, payload: 'death', qos: 1 };
    const host = await reader(0, will.topic);
    const clientId = unique('edge');
    for (let round = 0; round < 9; round++) {
      const edge = await at(round, { clientId, will });
      for (const text of ['early', `${round}`]) for (const birth of births) edge.post(birth, text);
      edge.post(`${group}/NDATA/edge`, 'data');
      await edge.hangUp();
    }
    await host.receiveTexts(9);
    const late = await reader(1, `${CERTIFICATES}${group}/#`);
    for (const birth of births)
      await late.receive({ topic: CERTIFICATES + birth, payload: '8', retain: true });
    await late.expectNoMoreRetained();
  });

  it('conformance-mqtt-aware-ndeath-timestamp: the server may change an NDEATH, and does not', async () => {
    const will = {
      topic: `spBv1.0/${unique('group')}/NDEATH/edge`,
      payload: Buffer.from([0x08, 0x01]),
      qos: 1,
    };
    const host = await reader(0, will.topic);
    (await at(1, { will })).drop();
    expect((await host.receive()).payload).toEqual(will.payload);
  });
});

it('stored rules hide certificates, and an operator deletes one but cannot write it', async () => {
  const rights = { 'auth.rights': '[{kind: rules}]', 'auth.widerSubscriptions': 'filter' };
  const broker = await openAlone(undefined, { ...SET, ...rights });
  const rules = ['allow publish #', 'allow all marker/#', 'allow subscribe $sparkplug/#'];
  await run(broker, 'acl', 'set', ...rules, 'allow subscribe spBv1.0/open/#');
  const [hidden, open] = ['spBv1.0/hidden/NBIRTH/edge', 'spBv1.0/open/NBIRTH/edge'];
  for (const birth of [hidden, open]) await run(broker, 'publish', birth, 'birth');
  await broker.restart();
  const host = await connect(broker, { clientId: 'host' });
  await host.subscribe('$sparkplug/#');
  await host.receive({ topic: CERTIFICATES + open });
  await eventually(async () => expect(await broker.metric('shoalmq_drops_total', /read_denied/)).toBe(1));
  const { stdout } = await runCli([
    'explain',
    'host',
    CERTIFICATES + hidden,
    '--set',
    `node.dataDir=${broker.dataDir}/data`,
  ]);
  expect(stdout).toContain('a certificate needs the right to read its birth');

  expect(await refused(broker, 'publish', CERTIFICATES + open, 'forged')).toContain(
    'publish the birth instead',
  );
  await run(broker, 'retained', 'delete', CERTIFICATES + open);
  expect(await run(broker, 'retained', 'list', '$sparkplug/#')).not.toContain('/open/');
});
