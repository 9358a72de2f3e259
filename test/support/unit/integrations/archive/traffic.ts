/** Publishes to real nodes, and reads their archives through the API, the export and DuckDB. */
import { createHash, randomBytes } from 'node:crypto';
import { expect, onTestFinished } from 'vitest';
import type { ArchivedMessage, ClusterGap } from '../../../../../src/integrations/archive/archive.js';
import type { ApiClient } from '../../../e2e/api-client.js';
import type { Broker } from '../../../e2e/broker.js';
import { connect, sleep, VERSIONS } from '../../../e2e/client/client.js';
import { eventually, until } from '../../../e2e/deadline.js';
import type { SeededRandom } from '../../../sim/random.js';
import { csvRecords, payloadOfRecord } from '../../program/cli/exported.js';
import { duckdb } from './duckdb.js';
import { type Entry, textOf } from './ledger.js';

/** The fields of a message that its publisher decides. */
export type Row = Pick<
  ArchivedMessage,
  'topic' | 'clientid' | 'username' | 'qos' | 'retain' | 'properties' | 'payloadBase64'
>;

export function rowOf(
  topic: string,
  payload: string | Buffer,
  clientid: string | null,
  more: Partial<Row> = {},
): Row {
  const payloadBase64 = Buffer.from(payload).toString('base64');
  return { topic, clientid, username: null, qos: 1, retain: false, properties: {}, payloadBase64, ...more };
}

/** Makes rows comparable, whatever their order and that of their properties is. */
export function sorted(rows: readonly Row[]): string[] {
  const textOfRow = ({ topic, clientid, username, qos, retain, properties, payloadBase64 }: Row) =>
    JSON.stringify([
      topic,
      clientid,
      username,
      qos,
      retain,
      Object.entries(properties).sort(),
      hash(payloadBase64),
    ]);
  return rows.map(textOfRow).sort();
}

const hash = (text: string) => (text.length < 100 ? text : createHash('sha256').update(text).digest('hex'));

const NAMES = ['plain', '\ufeffmark', '😀 é', `"it's"`, '../..', 'a//b', '.', '=1,2'];
const SENT_PROPERTIES = {
  contentType: '\ufeff"😀"',
  responseTopic: 'back',
  correlationData: Buffer.of(0, 255),
  messageExpiryInterval: 600,
  userProperties: { unit: ['bar', ''] },
};
const RECORDED_PROPERTIES: Row['properties'] = {
  contentType: '\ufeff"😀"',
  responseTopic: 'back',
  correlationDataBase64: 'AP8=',
  messageExpiryInterval: 600,
  userProperties: [
    ['unit', 'bar'],
    ['unit', ''],
  ],
};

/** Lets a client with each odd name publish single messages and bursts, and returns their rows. */
export async function publishMixed(brokers: readonly Broker[], random: SeededRandom): Promise<Row[]> {
  const rows: Row[] = [];
  for (const [at, name] of NAMES.entries()) {
    const [version, username] = [VERSIONS[at % 3]!, at % 2 === 0 ? null : name.replaceAll('/', '-')];
    const client = await connect(brokers[at % brokers.length]!, {
      version,
      clientId: name,
      ...(username && { username }),
    });
    const bytesOf = (length: number) => Buffer.from(Array.from({ length }, () => random.below(256)));
    const payloads = [Buffer.alloc(0), bytesOf(3), bytesOf(600), Buffer.from(name)];
    if (at < 2) payloads.push(Buffer.alloc(1_000_000, bytesOf(5000)));
    for (const payload of payloads) {
      const [topic, qos, retain] = [random.pick(NAMES), random.pick([0, 1, 2] as const), random.chance(0.2)];
      const hasProperties = version === 5 && payload.length > 0;
      await client.publish(topic, payload, {
        qos,
        retain,
        ...(hasProperties && { properties: SENT_PROPERTIES }),
      });
      rows.push(
        rowOf(topic, payload, name, {
          username,
          qos,
          retain,
          properties: hasProperties ? RECORDED_PROPERTIES : {},
        }),
      );
    }
    const qos = at < 4 ? 0 : 1;
    const burst = [5, 0, 200, 1].map(bytesOf);
    const packet = { cmd: 'publish', topic: name, qos, retain: false, dup: false } as const;
    client.sendBytes(
      Buffer.concat(burst.map(payload => client.encode({ ...packet, payload, messageId: client.nextId() }))),
    );
    rows.push(...burst.map(payload => rowOf(name, payload, name, { username, qos })));
    for (const _ of qos === 1 ? burst : []) await client.expect('puback');
    await client.ping();
    await client.disconnect();
  }
  return rows;
}

export interface Found {
  readonly items: ArchivedMessage[];
  readonly texts: string[];
  readonly gaps: ClusterGap[];
}

/** Follows the pages of a query to its end. */
export async function findAll(api: ApiClient, query: Record<string, string | number> = {}): Promise<Found> {
  const [items, gaps] = [[] as ArchivedMessage[], new Map<string, ClusterGap>()];
  for (let next = {}; ;) {
    const parameters = new URLSearchParams({ order: 'oldest', limit: '1000', ...query, ...next });
    const { status, body } = await api.send(`GET /api/v1/archive/messages?${parameters}`);
    expect(status, JSON.stringify(body?.error)).toBe(200);
    items.push(...body.items);
    for (const gap of body.gaps) gaps.set(JSON.stringify(gap), gap);
    if (body.cursor === undefined) return { items, texts: items.map(textOf), gaps: [...gaps.values()] };
    next = { cursor: body.cursor };
  }
}

/** Waits until the archive of a tenant has exactly these texts. */
export function expectTexts(api: ApiClient, tenant: string, texts: readonly string[]): Promise<void> {
  return eventually(async () => expect((await findAll(api, { tenant })).texts).toEqual(texts));
}

/** Checks that the query in both orders and both exports have exactly these rows, and no gap from `fromMs` on. */
export async function expectRows(api: ApiClient, rows: readonly Row[], fromMs: number): Promise<void> {
  await eventually(async () => expect(sorted((await findAll(api)).items)).toEqual(sorted(rows)));
  const { items, gaps } = await findAll(api, { fromMs });
  expect(gaps).toEqual([]);
  const ids = items.map(({ id }) => id);
  expect([ids.length, ids]).toEqual([rows.length, [...new Set(ids)].sort()]);
  expect(items.filter(({ timestamp }) => timestamp > Date.now() + 1000)).toEqual([]);
  for (const limit of [1, 7]) {
    const idsIn = async (order: string) => (await findAll(api, { order, limit })).items.map(({ id }) => id);
    expect([await idsIn('oldest'), await idsIn('newest')]).toEqual([ids, ids.toReversed()]);
  }
  for (const clientId of NAMES.slice(0, 3))
    expect(sorted((await findAll(api, { clientId })).items)).toEqual(
      sorted(rows.filter(row => row.clientid === clientId)),
    );
  const payloadOf = (record: Record<string, string>) => payloadOfRecord(record).toString('base64');
  const lines = (await api.run('archive', 'export')).stdout.trimEnd().split('\n');
  const records = lines.map(line => JSON.parse(line));
  expect(sorted(records.map(one => ({ ...one, payloadBase64: payloadOf(one) })))).toEqual(sorted(rows));
  const cells = csvRecords((await api.run('archive', 'export', '--format', 'csv')).stdout).map(one => ({
    ...rowOf(one.topic!, payloadOfRecord(one), one.clientid || null, { username: one.username || null }),
    qos: Number(one.qos),
    retain: one.retain === 'true',
    properties: JSON.parse(one.properties!),
  }));
  expect(sorted(cells)).toEqual(sorted(rows));
}

/** Returns the rows that DuckDB finds in the finished files of the default tenant. */
export async function rowsInFiles(dirs: readonly string[]): Promise<Row[]> {
  const files = dirs.map(dir => `'${dir}/default/*.parquet'`).join(', ');
  const columns =
    'topic, clientid, username, qos, retain::INT AS retain, properties, to_base64(payload) AS payloadBase64';
  const rows = await duckdb<Row & { properties: string }>(`SELECT ${columns} FROM read_parquet([${files}])`);
  return rows.map(row => ({ ...row, retain: Boolean(row.retain), properties: JSON.parse(row.properties) }));
}

/** Publishes numbered messages at QoS 1 until it is stopped or its test ends. It reconnects after each failure. */
export class SteadyPublisher {
  /** The acknowledged messages. */
  readonly ledger: Entry[] = [];
  /** The archive may or may not have the messages that were not acknowledged. */
  private readonly doubtful = new Set<string>();
  private readonly running: Promise<void>;
  private isStopped = false;
  private count = 0;

  constructor(brokers: readonly Broker[], { name = 'steady', bytes = 0, pauseMs = 10 } = {}) {
    this.running = this.run(brokers, name, bytes, pauseMs);
    if (expect.getState().currentTestName !== undefined) onTestFinished(() => this.stop());
  }

  private async run(brokers: readonly Broker[], name: string, bytes: number, pauseMs: number): Promise<void> {
    for (let turn = 0; !this.isStopped; turn++) {
      try {
        const client = await connect(brokers[turn % brokers.length]!, { version: 4, clientId: name });
        for (; !this.isStopped; await sleep(pauseMs)) {
          // The broker's clock can lag by a millisecond.
          const [text, fromMs] = [`${name}-${++this.count}`, Date.now() - 2];
          this.doubtful.add(text);
          await client.publish(
            `steady/${name}`,
            Buffer.concat([Buffer.from(`${text} `), randomBytes(bytes)]),
            { qos: 1 },
          );
          this.doubtful.delete(text);
          this.ledger.push({ text, fromMs, toMs: Date.now() + 1 });
        }
        client.drop();
      } catch {
        await sleep(50);
      }
    }
  }

  /** Waits until this many further messages have been acknowledged. */
  async more(count: number): Promise<void> {
    const wanted = this.ledger.length + count;
    await until('the publisher has gone on', () => this.ledger.length >= wanted);
  }

  stop(): Promise<void> {
    this.isStopped = true;
    return this.running;
  }

  /** Stops, waits until the archive has the last message, and returns its answer without the doubtful messages. */
  async finish(api: ApiClient): Promise<Found> {
    await this.more(1);
    await this.stop();
    const query = { fromMs: this.ledger[0]!.fromMs - 1, payloadBytesMax: 32, filter: 'steady/#' };
    return eventually(async () => {
      const found = await findAll(api, query);
      expect(found.texts.slice(-50)).toContain(this.ledger.at(-1)!.text);
      const doubtful = new Set(this.doubtful);
      return { ...found, texts: found.texts.filter(text => !doubtful.delete(text)) };
    });
  }
}

/** Waits until all nodes record the default tenant, and returns a date after that. */
export async function recordingSince(api: ApiClient, nodes = 1): Promise<number> {
  await eventually(async () => {
    const { body } = await api.send('GET /api/v1/archive?tenant=default');
    expect(body.items[0].nodes.filter(({ isRecording }) => isRecording)).toHaveLength(nodes);
  });
  // The dates of the nodes may differ a little from that of the test.
  await sleep(100);
  const sinceMs = Date.now();
  await sleep(100);
  return sinceMs;
}
