import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { bridgeFindings } from '../../src/admin/ops/bridges/report.js';
import { bridgeErrors } from '../../src/broker/config/bridges.js';
import { traceLine } from '../../src/program/cli/tables/trace.js';
import { ApiClient } from '../support/e2e/api-client.js';
import { connect } from '../support/e2e/client/client.js';
import { eventually } from '../support/e2e/deadline.js';
import { HttpServer } from '../support/e2e/http-target.js';
import { LONG } from '../support/e2e/tiers.js';
import { bridgesOf, expectConnected } from '../support/long/bridge-rig.js';
import { birthOf, dataOf } from '../support/unit/common/sparkplug/payloads.js';
import { readWhenThere, useSinkBrokers } from './sink-suite.js';

const NBIRTH = 'spBv1.0/plant/NBIRTH/press';
const NDATA = 'spBv1.0/plant/NDATA/press';
const SETTINGS = { sparkplug: 'json', storeQos0: true, topics: [{ filter: 'spBv1.0/#' }] };

describe('decoded Sparkplug', () => {
  const server = new HttpServer();
  const start = useSinkBrokers();
  beforeAll(() => server.start());
  afterAll(() => server.remove());

  const publisher = (broker, tenant: string) => (topic: string, payload: Buffer) =>
    new ApiClient(broker).send(`POST /api/v1/publish?tenant=${tenant}`, {
      topic,
      payloadBase64: payload.toString('base64'),
    });
  const expectDrained = broker =>
    eventually(async () => expect((await bridgesOf(broker))[0].backlog?.messages).toBe(0));
  const namesIn = async (sink: string, count: number) =>
    (await readWhenThere(server, sink, count)).map(
      ({ payload }) => JSON.parse(`${payload}`).metrics?.[0].name,
    );

  /** Opens a trace, and returns a function that reads its next message. */
  async function trace(broker, query: string) {
    const events = new ApiClient(broker).stream(`/api/v1/trace?${query}`);
    await events.next();
    return async () => (await events.next()).value;
  }

  it('appears in a trace that asks for it, and in a sink that is killed, with the aliases of its own tenant', async () => {
    const broker = await start({ json: { ...server.settings('json'), ...SETTINGS } });
    await expectConnected(broker, 1);
    const [plain, decoded] = await Promise.all(
      ['', '&decode=sparkplug'].map(rest => trace(broker, `packets=published&topic=${NDATA}${rest}`)),
    );
    const edge = await connect(broker, { clientId: 'press' });
    edge.post(NBIRTH, birthOf(0, ['oil\n']));
    edge.post(NDATA, dataOf(1, 1, -5));
    edge.post(NDATA, 'damaged');
    edge.post('spBv1.0/STATE/scada', '{"online":true}');
    expect(traceLine(await plain())).toMatch(/NDATA\/press QoS 0 \S+/);
    expect(Object.keys(await plain())).not.toContain('sparkplug');
    expect(traceLine(await decoded())).toMatch(/, seq 1\)\n {4}oil\? = -5 \(Int32\)$/);
    expect(traceLine(await decoded())).toMatch(/"damaged"\n {4}the payload cannot be decoded/);
    const records = await readWhenThere(server, 'json', 3);
    expect(records.slice(1).map(({ payload, properties }) => [`${payload}`, properties])).toEqual([
      ['{"seq":1,"metrics":[{"name":"oil\\n","alias":1,"type":"Int32","value":-5}]}', {}],
      ['{"online":true}', {}],
    ]);
    await publisher(broker, 'acme')(NDATA, dataOf(2, 1, 7));
    expect(await decoded()).toMatchObject({
      tenant: 'acme',
      sparkplug: { metrics: [{ alias: 1, value: 7 }] },
    });
    await publisher(broker, 'acme')(NBIRTH, birthOf(0, ['secret']));
    edge.post(NDATA, dataOf(2, 1, 8));
    expect((await decoded()).sparkplug.metrics[0].name).toBe('oil\n');
    await expectDrained(broker);
    expect((await new ApiClient(broker).run('dead-letters', 'list', 'json')).stdout).toContain(
      'cannot be decoded',
    );

    await readWhenThere(server, 'json', 4);
    await broker.kill9();
    await broker.launch();
    await expectConnected(broker, 1);
    await publisher(broker, 'default')(NDATA, dataOf(3, 1, 9));
    expect((await namesIn('json', 5)).slice(3)).toEqual(['oil\n', 'oil\n']);
  });

  it(
    'has its names in a sink that is added later and after a gap, or else the status asks for a rebirth',
    LONG,
    async () => {
      const broker = await start({}, { 'features.sparkplugAware': true });
      const api = new ApiClient(broker);
      const route = '/api/v1/definitions/bridges/late';
      const save = (more = {}) =>
        api.send(`PUT ${route}`, { settings: { ...server.settings('late'), ...SETTINGS, ...more } });
      const problems = async () => JSON.stringify(bridgeFindings({ items: await bridgesOf(broker) }, 0));
      const edge = await connect(broker);
      await edge.subscribe('$sparkplug/#');
      edge.post(NBIRTH, birthOf(0, ['oil']));
      await edge.receive();
      await save();
      for (const seq of [7, 9]) edge.post(NDATA, dataOf(seq, 1, 0));
      expect(await namesIn('late', 2)).toEqual(['oil', 'oil']);

      await api.send(`DELETE ${route}`);
      edge.post(NBIRTH, birthOf(0, ['water']));
      await edge.receive();
      await save();
      edge.post(NDATA, dataOf(1, 1, 0));
      expect((await namesIn('late', 3))[2]).toBe('water');

      const site = await connect(broker, {
        version: 5,
        properties: { userProperties: { 'shoalmq-bridge': '1' } },
      });
      await site.subscribe('spBv1.0/plant/NCMD/+');
      for (const seq of [2, 4]) site.post(NDATA, dataOf(seq, 1, 0));
      expect((await namesIn('late', 5)).slice(3)).toEqual(['water', undefined]);
      await eventually(async () => expect(await problems()).toContain('no valid birth of plant/press'));
      await api.run('rebirth', 'plant/oven');
      expect((await site.receive()).topic).toBe('spBv1.0/plant/NCMD/oven');
      await save({ sparkplugRebirth: true });
      site.post(NDATA, dataOf(5, 1, 0));
      expect((await site.receive()).topic).toBe('spBv1.0/plant/NCMD/press');
      site.post(NBIRTH, birthOf(0, ['steam']));
      await eventually(async () => expect(await problems()).toBe('[]'));
    },
  );

  it(
    'has no name in a sink whose full queue has lost a birth, and keeps its name if only data was lost',
    LONG,
    async () => {
      const broker = await start({ full: { ...server.settings('full'), ...SETTINGS, queueBytesMax: 2_000 } });
      await expectConnected(broker, 1);
      const edge = await connect(broker);
      const tooLarge = 'x'.repeat(3_000);
      edge.post(NBIRTH, birthOf(0, ['old']));
      edge.post(NDATA, birthOf(1, [tooLarge]));
      edge.post(NDATA, dataOf(2, 1, 0));
      edge.post(NBIRTH, birthOf(2, ['new', tooLarge]));
      edge.post(NDATA, dataOf(3, 1, 0));
      expect(await namesIn('full', 3)).toEqual(['old', 'old', undefined]);
      await eventually(async () => expect(broker.log()).toContain('Ask the edge node for a rebirth.'));
    },
  );

  it('keeps its name in a dead letter that is sent again', LONG, async () => {
    const broker = await start({ again: { ...server.settings('again'), ...SETTINGS, attemptsMax: 1 } });
    await expectConnected(broker, 1);
    const edge = await connect(broker);
    edge.post(NBIRTH, birthOf(0, ['oil']));
    await readWhenThere(server, 'again', 1);
    server.statusOf = records => (records.length > 0 ? 422 : 200);
    edge.post(NDATA, dataOf(1, 1, 0));
    const api = new ApiClient(broker);
    await eventually(async () =>
      expect((await api.run('dead-letters', 'list', 'again')).stdout).toContain('422'),
    );
    server.statusOf = () => 200;
    await api.run('dead-letters', 'resend', 'again');
    await readWhenThere(server, 'again', 2);
    edge.post(NDATA, dataOf(2, 1, 0));
    expect(await namesIn('again', 3)).toEqual(['oil', 'oil', 'oil']);
  });

  it.each([
    [{ storeQos0: false }, 'set storeQos0: true'],
    [{ topics: [{ filter: 'spBv1.0/+/DDATA/#' }] }, 'needs all messages of an edge node'],
    [{ sparkplug: 'rows' }, 'writes rows only to PostgreSQL'],
    [{ url: 'mqtt://127.0.0.1', storeQos0: false }, 'sparkplug does not apply'],
  ])('is refused for a sink with %j', (changed, error) =>
    expect(bridgeErrors({ one: { url: 'http://127.0.0.1', ...SETTINGS, ...changed } })).toEqual([
      expect.stringContaining(error),
    ]),
  );
});
