/** Devices without a stored session say "online" and leave "offline" as their will: that is right for everybody, whichever node dies. */
import { expect, it } from 'vitest';
import { connect, sleep, type TestClient, unique } from '../e2e/client/client.js';
import { eventually, expectWhole, NEWS_MS, useCluster } from '../e2e/cluster-host.js';

const DEVICES = 24;
/** Another node has a will soon after its client has come. */
const TOLD_MS = 500;
/** Until the others hold a dead node for dead, and its clients have had their time to come back. */
const NOTICED_MS = 30_000;

const hosts = useCluster();

interface Device {
  readonly clientId: string;
  readonly topic: string;
}

async function switchOn({ clientId, topic }: Device, at: number): Promise<TestClient> {
  const will = { topic, payload: Buffer.from('offline'), qos: 1 as const, retain: true };
  const client = await connect(hosts[at]!.broker, { clientId, will, version: 4 });
  await client.publish(topic, 'online', { retain: true, qos: 1 });
  return client;
}

function devices(root: string, count: number): Device[] {
  return Array.from({ length: count }, () => {
    const clientId = unique('device');
    return { clientId, topic: `${root}/${clientId}` };
  });
}

it('who was connected to a node that is killed is offline for all, but for those who have come back', async () => {
  const root = unique('state');
  const [lost, back, left, elsewhere] = [DEVICES, DEVICES, 3, 6].map(count => devices(root, count));
  const living: TestClient[] = [];
  for (const device of [...lost!, ...back!]) await switchOn(device, 0);
  for (const device of left!) await (await switchOn(device, 0)).disconnect();
  for (const [i, device] of elsewhere!.entries()) living.push(await switchOn(device, 1 + (i % 2)));
  await sleep(TOLD_MS);
  const watcher = await connect(hosts[1]!.broker, { version: 5 });
  const said = new Map<string, string[]>();
  watcher.handler = packet => {
    if (packet.cmd !== 'publish' || packet.retain) return;
    said.set(packet.topic, [...(said.get(packet.topic) ?? []), packet.payload.toString()]);
    if (packet.qos === 1) watcher.send({ cmd: 'puback', messageId: packet.messageId! });
  };
  watcher.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: `${root}/#`, qos: 1 }] });

  await hosts[0]!.broker.kill9();
  for (const [i, device] of back!.entries()) living.push(await switchOn(device, 1 + (i % 2)));
  const expected = new Map([
    ...lost!.map(({ topic }) => [topic, ['offline']] as const),
    ...back!.map(({ topic }) => [topic, ['online']] as const),
  ]);
  await eventually(NOTICED_MS, async () => expect(said.size).toBe(expected.size));
  await hosts[0]!.broker.launch();
  await expectWhole(hosts, NEWS_MS);
  expect(said).toEqual(expected);

  const later = await connect(hosts[2]!.broker, { version: 5 });
  await later.subscribe(`${root}/#`);
  const states = new Map<string, string>();
  for (let left = 2 * DEVICES + 9; left > 0; left--) {
    const packet = await later.expect('publish', {});
    if (packet.cmd === 'publish') states.set(packet.topic, packet.payload.toString());
  }
  const isOff = new Set(lost!.map(({ topic }) => topic));
  for (const [topic, state] of states) expect(state, topic).toBe(isOff.has(topic) ? 'offline' : 'online');
  expect(living.filter(({ closed }) => closed !== undefined)).toEqual([]);
  await Promise.all(living.map(client => client.disconnect()));
});
