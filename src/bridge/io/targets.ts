/** The work of the sink thread: it keeps the connection of each sink, and loads a library when a sink first needs it. */
import { crc32 } from 'node:zlib';
import { type SinkKind, sinkKindOf } from '../../config/bridge-urls.js';
import type { Outcome } from '../sink.js';
import { decodeBatch } from '../sink-record.js';
import { readSecrets } from './secrets.js';
import type { SinkTask } from './sink-thread.js';
import { STORED, type Target, type TargetOptions, textOf } from './target.js';

type Write = NonNullable<SinkTask['write']>;

const CLASSES: Readonly<Record<SinkKind, () => Promise<new (options: TargetOptions) => Target>>> = {
  kafka: async () => (await import('./kafka-target.js')).KafkaTarget,
  postgres: async () => (await import('./postgres-target.js')).PostgresTarget,
  http: async () => (await import('./http-target.js')).HttpTarget,
};

const targets = new Map<number, Promise<Target>>();

export async function runSinkTask({ handle, write }: SinkTask): Promise<Outcome> {
  const outcome = write === undefined ? STORED : await writeInTime(handle, write);
  if (write === undefined || outcome.kind === 'failed') {
    targets
      .get(handle)
      ?.then(target => target.close())
      .catch(() => undefined);
    targets.delete(handle);
  }
  return outcome;
}

/** The libraries may wait for a frozen server without a limit, so the time-out is kept here. */
async function writeInTime(handle: number, write: Write): Promise<Outcome> {
  const { name, settings, batch } = write;
  if (!targets.has(handle)) targets.set(handle, openTarget(write));
  let timer: NodeJS.Timeout | undefined;
  try {
    const target = await targets.get(handle)!;
    const bytes = Buffer.from(batch.buffer, batch.byteOffset, batch.length);
    const overdue = new Promise<Outcome>(resolve => {
      const why = `no answer came within ${settings.timeoutMs / 1_000} s`;
      timer = setTimeout(resolve, settings.timeoutMs, { kind: 'failed', why });
    });
    return await Promise.race([target.write(decodeBatch(bytes, name, settings.tenant, crc32)), overdue]);
  } catch (error) {
    return { kind: 'failed', why: textOf(error) };
  } finally {
    clearTimeout(timer);
  }
}

/** The files are read for each connection, so a renewed password or certificate needs no reload. */
export async function openTarget({ name, settings, url }: Omit<Write, 'batch'>): Promise<Target> {
  const Class = await CLASSES[sinkKindOf(url)!]();
  const { password = settings.password, tls } = await readSecrets(name, settings);
  return new Class({ name, settings, url: new URL(url), password, tls });
}
