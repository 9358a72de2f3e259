/** The hook `intercept` in a plugin file, with the examples of the manual, on a broker that has a bridge. */
import { expect, it } from 'vitest';
import { freePort, useBroker } from '../support/e2e/broker.js';
import { connect } from '../support/e2e/client/client.js';
import { at, FileBroker } from '../support/e2e/config-file.js';
import { eventually } from '../support/e2e/deadline.js';
import { blocks } from '../support/markdown.js';

const [, VALIDATING, MOVING] = blocks('docs/plugins.md', 'js');
const REFUSED = 0x83;

const far = useBroker({ set: { 'threads.mqtt': 1 } });

it('refuses and moves the messages of clients and of a bridge, also delayed ones, and follows a reload', async () => {
  const broker = new FileBroker({ 'threads.mqtt': 2 });
  const [port, closedPort] = [await freePort(), await freePort()];
  const closed = { kind: 'tcp', port: closedPort, auth: { aclFile: broker.file('acl', 'topic deny #\n') } };
  const configWith = (plugin: string) => ({
    // The rules of a listener with this name must not be taken for the bridge's.
    listeners: { tcp: { port }, ws: { enabled: false }, bridge: closed },
    auth: { plugin, anonymous: true },
    bridges: {
      site: {
        url: `mqtt://127.0.0.1:${far.ports.tcp}`,
        topics: [
          { filter: 'a/#', direction: 'in' },
          { filter: 'legacy/#', direction: 'in' },
          { filter: '#', direction: 'in', remotePrefix: 'later/', localPrefix: '$delayed/0/' },
        ],
      },
    },
  });
  await broker.write(configWith(broker.file('validate.mjs', VALIDATING!))).start();
  await eventually(async () =>
    expect((await broker.api.send('GET /api/v1/bridges')).body.items).toMatchObject([{ state: 'connected' }]),
  );
  const [reader, near] = [await connect(at(port)), await connect(at(port), { version: 5, clientId: 'c' })];
  const remote = await connect(far, { version: 5 });
  await reader.subscribe('#', { qos: 1 });

  for (const [publisher, refusal] of [
    [near, REFUSED],
    [remote, 0],
  ] as const) {
    expect(await publisher.publish('a/temperature', '{"celsius":"warm"}', { qos: 1 })).toBe(refusal);
    await publisher.publish('a/temperature', '{"celsius":21}', { qos: 1 });
    await reader.receive({ topic: 'a/temperature', payload: '{"celsius":21}' });
  }
  expect(await near.publish('$delayed/1/a/temperature', 'null', { qos: 1 })).toBe(REFUSED);
  expect(await broker.metric('shoalmq_drops_total', /plugin_refused/)).toBe(3);

  expect((await broker.reload(configWith(broker.file('move.mjs', MOVING!)))).status).toBe(200);
  for (const [publisher, clientId] of [
    [near, 'c'],
    [remote, '$bridge/site'],
  ] as const) {
    await publisher.publish('legacy/a', 'x', { qos: 1, retain: true });
    await reader.receive({ topic: `devices/${clientId}/a`, payload: 'x' });
  }
  await broker.api.send('POST /api/v1/bans?tenant=default', { kind: 'clientId', who: '$bridge/site' });
  await remote.publish('later/legacy/b', 'y', { qos: 1 });
  await reader.receive({ topic: 'devices/$bridge/site/b', payload: 'y' });
  await reader.expectNoMore();
});
