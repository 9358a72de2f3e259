/** The work of the sink thread: it keeps the connection of each sink, and loads a library when a sink first needs it. */
import { crc32 } from 'node:zlib';
import { type SinkKind, sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { within } from '../../../common/base/io/timeout.js';
import { TEST_MS_MAX } from '../../../common/contract/bridges.js';
import { COUNTS_PROPERTY } from '../../../common/sparkplug/message-counts.js';
import { readSecrets } from '../../connector/io/secrets.js';
import { decodeBatch, type SinkRecord } from '../../connector/sink-record.js';
import type { Outcome } from '../outcome.js';
import type { SinkTask, TaskOutcome } from './sink-thread.js';
import type { SparkplugDecoder } from './sparkplug-decoder.js';
import { failureOf, STORED, type Target, type TargetOptions } from './target.js';

type Write = NonNullable<SinkTask['write']>;

const CLASSES: Readonly<Record<SinkKind, () => Promise<new (options: TargetOptions) => Target>>> = {
  kafka: async () => (await import('./kafka-target.js')).KafkaTarget,
  postgres: async () => (await import('./postgres-target.js')).PostgresTarget,
  http: async () => (await import('./http-target.js')).HttpTarget,
};

interface OpenTarget {
  readonly target: Promise<Target>;
  /** The outcome of the last batch. */
  last: Promise<Outcome>;
}

const SKIPPED: Outcome = { kind: 'failed', reason: 'the batch before has failed' };
const connections = new Map<number, OpenTarget>();
const decoders = new Map<number, Promise<SparkplugDecoder>>();

export function runSinkTask({ handle, write, test, decode }: SinkTask): Promise<TaskOutcome> | Outcome {
  if (test !== undefined) return testTarget(test).catch(error => failureOf(error, test.name));
  if (decode !== undefined) return decodeInTurn(handle, decode);
  if (write === undefined) {
    decoders.delete(handle);
    close(handle);
    return STORED;
  }
  if (write.reconnects) close(handle);
  if (!connections.has(handle)) {
    if (write.isPipelined) return SKIPPED;
    connections.set(handle, { target: openTarget(write), last: Promise.resolve(STORED) });
  }
  const connection = connections.get(handle)!;
  connection.last = writeInTurn(connection.target, write, write.isPipelined ? connection.last : STORED)
    .catch(error => failureOf(error, write.name))
    .then(outcome => {
      if (outcome.kind === 'failed' && outcome !== SKIPPED) close(handle);
      return outcome;
    });
  return connection.last;
}

async function decodeInTurn(handle: number, request: NonNullable<SinkTask['decode']>): Promise<TaskOutcome> {
  const { sparkplug, restored } = request;
  if (restored !== undefined)
    decoders.set(
      handle,
      import('./sparkplug-decoder.js').then(one => new one.SparkplugDecoder(sparkplug!, restored)),
    );
  const decoder = await decoders.get(handle);
  if (decoder === undefined) return { kind: 'failed', reason: 'its thread was restarted' };
  return { kind: 'stored', decoded: decoder.decode(request) };
}

function close(handle: number): void {
  connections.get(handle)?.target.then(
    target => target.close(),
    () => undefined,
  );
  connections.delete(handle);
}

async function testTarget(test: NonNullable<SinkTask['test']>): Promise<TaskOutcome> {
  const target = await openTarget(test);
  try {
    const outcome = await answerWithin(TEST_MS_MAX, target.test?.() ?? target.prepare([])());
    return typeof outcome === 'string' ? { kind: 'stored', response: outcome } : outcome;
  } finally {
    target.close();
  }
}

async function writeInTurn(
  target: Promise<Target>,
  write: Write,
  before: Promise<Outcome> | Outcome,
): Promise<Outcome> {
  const { name, settings, batch, timestamps, tenants, json } = write;
  const bytes = Buffer.from(batch.buffer, batch.byteOffset, batch.length);
  const records = decodeBatch(bytes, name, tenants ?? settings.tenant, crc32, timestamps);
  const send = (await target).prepare(json ? records.map((one, at) => withJson(one, json[at])) : records);
  if ((await before).kind !== 'stored') return SKIPPED;
  return answerWithin(settings.timeoutMs, send());
}

function withJson(record: SinkRecord, json: string | undefined): SinkRecord {
  if (json === undefined) return record;
  const { userProperties: all = [], ...others } = record.properties;
  const userProperties = all.filter(([name]) => name !== COUNTS_PROPERTY);
  const properties = userProperties.length === 0 ? others : { ...others, userProperties };
  return { ...record, properties, payload: Buffer.from(json) };
}

/** The libraries may wait for a frozen server without a limit, so the time-out is kept here. */
function answerWithin<T>(timeoutMs: number, work: Promise<T>): Promise<T | Outcome> {
  const reason = `no answer came within ${timeoutMs / 1_000} s`;
  return within<T, Outcome>(timeoutMs, work, { kind: 'failed', reason, isTimeout: true });
}

/** The files are read for each connection, so a renewed password or certificate needs no reload. */
export async function openTarget({
  name,
  settings,
  url,
}: Pick<Write, 'name' | 'settings' | 'url'>): Promise<Target> {
  const Class = await CLASSES[sinkKindOf(url)!]();
  const { password = settings.password, tls } = await readSecrets(name, settings);
  return new Class({ name, settings, url: new URL(url), password, tls });
}
