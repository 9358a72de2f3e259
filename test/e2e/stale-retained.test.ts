/** The list and the deletion of retained messages by age. long/messaging/stale-retained.test.ts adds clusters and backups. */
import { beforeAll, expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { useBroker } from '../support/e2e/broker.js';
import { DAY_MS, restartBehind, retain } from '../support/e2e/past-messages.js';
import { runInProcess } from '../support/unit/program/cli/in-process.js';

const STALE = '/api/v1/retained/stale';
const MONTH = 'olderThanSeconds=2592000';
const FLEET = Array.from({ length: 700 }, (_, at) => `fleet/${1000 + at}`);

const broker = useBroker({ set: { 'threads.mqtt': 1, 'admin.port': 0 } });
const api = new ApiClient(broker);

const run = (line: string) =>
  runInProcess(
    [...line.split(' '), '--set', `node.dataDir=${broker.settings()['node.dataDir']}`],
    broker.dataDir,
  );
const topicsOf = ({ items }) => items.map(({ topic }) => topic);
const listed = async (words: string) =>
  topicsOf(JSON.parse((await run(`retained list ${words} --limit 1000 --json`)).stdout));

beforeAll(async () => {
  await restartBehind(broker, 100 * DAY_MS);
  await retain(broker, [...FLEET, 'count/dead', 'count/refreshed', 'kept']);
  await retain(broker, ['of-acme'], 'acme');
  // By the machine's clock, even new messages are now 60 days old.
  await restartBehind(broker, 60 * DAY_MS);
});

it("the command lists, counts and deletes the old messages, by the cluster's clock", async () => {
  const fresh = FLEET.filter((_, at) => at % 7 === 0);
  const stale = FLEET.filter(topic => !fresh.includes(topic));
  await retain(broker, fresh);
  expect(await listed('fleet/# --older-than 30d')).toEqual(stale);
  expect(await listed('fleet/# --older-than 41d')).toEqual([]);
  const deletion = 'retained delete fleet/# --older-than 30d';
  expect((await run(`${deletion} --dry-run`)).stdout).toContain('would delete 600 retained messages');
  expect((await run(deletion)).stderr).toContain('nothing was deleted');
  expect((await run(`${deletion} --yes`)).stdout).toBe('deleted 600 retained messages\n');
  expect(await listed('fleet/#')).toEqual(fresh);
});

it('a topic that is set between the count and the deletion stays', async () => {
  const { body } = await api.send(`GET ${STALE}?filter=count/%23&${MONTH}`);
  expect(topicsOf(body)).toEqual(['count/dead', 'count/refreshed']);
  await retain(broker, ['count/refreshed']);
  const deletion = `DELETE ${STALE}?filter=count/%23&publishedBeforeMs=${body.publishedBeforeMs}`;
  expect((await api.send(deletion)).body).toEqual({ deleted: 1 });
  expect(await listed('count/#')).toEqual(['count/refreshed']);
});

it('an age that is missing, doubtful or sent to the plain route deletes nothing', async () => {
  for (const path of [
    `${STALE}?filter=kept`,
    `${STALE}?${MONTH}`,
    `${STALE}?filter=kept&olderThanSeconds=`,
    `${STALE}?filter=kept&olderThanSeconds=30d`,
    `${STALE}?filter=kept&publishedBeforeMs=${Date.now() * 1000}`,
    `${STALE}?filter=kept&${MONTH}&publishedBeforeMs=1`,
    `${STALE}?filter=$SYS/%23&${MONTH}`,
    `/api/v1/retained?filter=kept&${MONTH}`,
    '/api/v1/retained?filter=kept&topicContains=other',
  ])
    expect(await api.status(`DELETE ${path}`), path).toBe(400);
  for (const age of ['30', '6m', '0d', ''])
    expect((await run(`retained delete kept --older-than ${age}`)).stderr, age).toContain('is invalid');
  expect(await listed('kept')).toEqual(['kept']);
});

it("a tenant's key lists and deletes only its own", async () => {
  const own = await api.newKey('of-acme', 'administrator', 'acme');
  expect(topicsOf((await own.send(`GET ${STALE}?${MONTH}`)).body)).toEqual(['of-acme']);
  expect(await own.status(`GET ${STALE}?filter=$SYS/%23&${MONTH}`)).toBe(403);
  expect(await own.status(`DELETE ${STALE}?filter=%23&${MONTH}&tenant=default`)).toBe(403);
  expect((await own.send(`DELETE ${STALE}?filter=%23&${MONTH}`)).body).toEqual({ deleted: 1 });
  expect(await listed('kept')).toEqual(['kept']);
});
