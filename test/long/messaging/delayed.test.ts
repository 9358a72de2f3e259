/** Delayed messages on real nodes: kills, backups and commands. The rules are in test/unit/storage/inbox/delayed-messages.test.ts. */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { eventually } from '../../support/e2e/deadline.js';
import { offline, resume } from '../../support/e2e/protocol/sessions.js';
import { openAlone, openCluster, refused, run, scratchFolder } from '../../support/long/backups.js';

const STORED_RULES = { 'auth.rights': '[{kind: rules}]' };
const MESSAGES = 300;

it('acknowledged messages arrive once and in order, although each node is killed while they are due', async () => {
  const brokers = (await openCluster([undefined, undefined, undefined])).map(({ broker }) => broker);
  await offline(brokers[1]!, 'reader', 'later');
  const publisher = await connect(brokers[0]!, { version: 5 });
  const texts = Array.from({ length: MESSAGES }, (_, at) => `${at}`);
  for (const [at, text] of texts.entries())
    expect(await publisher.publish(`$delayed/${2 + Math.floor(at / 10)}/later`, text, { qos: 2 })).toBe(0);
  for (const broker of brokers) {
    await broker.kill9();
    await sleep(5_000);
    await broker.launch();
  }
  const reader = await resume(brokers[2]!, 'reader');
  expect(await reader.receiveTexts(MESSAGES)).toEqual(texts);
  await eventually(async () => expect(await run(brokers[0]!, 'delayed', 'list')).toContain('No delayed'));
  await reader.expectNoMore();
});

it('a restore brings them back, and publishes an overdue one only when its receiver and its rights are there', async () => {
  const file = join(scratchFolder(), 'all');
  const first = await openAlone(undefined, STORED_RULES);
  await run(first, 'acl', 'set', 'allow all later');
  await offline(first, 'reader', 'later');
  const publisher = await connect(first, { version: 5, clientId: 'timer' });
  await publisher.publish('$delayed/3600/later', 'in an hour', { qos: 1 });
  await publisher.publish('$delayed/15/later', 'overdue', { qos: 1 });
  const [, last] = (await new ApiClient(first).send('GET /api/v1/delayed')).body.items;
  await run(first, 'backup', file);
  const second = await openAlone(undefined, STORED_RULES);
  await eventually(async () => expect(await first.metric('shoalmq_delayed_published_total')).toBe(1));
  await run(second, 'restore', file);
  await (await resume(second, 'reader')).receive({ topic: 'later', payload: 'overdue' });
  await eventually(async () =>
    expect((await new ApiClient(second).send('GET /api/v1/delayed')).body.items).toEqual([last]),
  );
});

it('commands publish, list, read and delete them', async () => {
  const broker = await openAlone();
  for (const topic of ['a/1', 'a/2', 'b'])
    expect(await run(broker, 'publish', `$delayed/3600/${topic}`, 'off')).toBe('stored until it is due\n');
  expect(await refused(broker, 'publish', '$delayed/soon/a', 'off')).toContain('$delayed/SECONDS/TOPIC');
  const [, id] = /^(\w{32}) .* b +0 +\(API\) +off$/m.exec(await run(broker, 'delayed', 'list', 'b'))!;
  expect(await run(broker, 'delayed', 'get', id!)).toBe('off');
  expect(await run(broker, 'delayed', 'delete', id!)).toBe('deleted 1 delayed message\n');
  expect(await refused(broker, 'delayed', 'delete', id!)).toContain('has no delayed message');
  expect(await refused(broker, 'delayed', 'delete', '--filter', 'a/#')).toContain('nothing was deleted');
  await eventually(async () => expect(await broker.metric('shoalmq_delayed_messages')).toBe(2));
  expect(await run(broker, 'delayed', 'delete', '--filter', 'a/#', '--yes')).toContain('deleted 2');
});
