/** The reports of a fleet of sensors, and an archive that is filled with them without a broker. */
import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { MessageChannel } from 'node:worker_threads';
import { Publication } from '../../src/broker/mqtt/message/publication.js';
import { Source } from '../../src/broker/mqtt/message/source.js';
import { Tenant } from '../../src/broker/mqtt/message/tenant.js';
import { Topic } from '../../src/broker/mqtt/message/topic.js';
import type { Random } from '../../src/common/base/env.js';
import type { Origin } from '../../src/common/contract/origin.js';
import { hashKeys } from '../../src/common/topic/hash.js';
import { LOG_BYTES_MAX } from '../../src/integrations/archive/archive.js';
import { NodeArchive } from '../../src/integrations/archive/io/node-archive.js';
import { Recorder } from '../../src/integrations/archive/recorder.js';

export const SETTINGS = { filters: ['#'], keepDays: 7, bytesMax: 2 ** 40 };
/** The queries ask for this device. */
export const WANTED_DEVICE = 17;
const CHUNK_MESSAGES = 5000;
const PROGRESS_MESSAGES = 1_000_000;
const DAY_MS = 86_400_000;

export const clientIdOf = (device: number): string => `device-${device}`;
export const topicOf = (device: number): string => `plant/line-${device % 20}/device-${device}/telemetry`;

/** Returns a report of about 150 bytes, which makes 200 with its topic and client id. */
export function reportOf(device: number, timeMs: number): Buffer {
  const value = (digits: number) => (Math.random() * 100).toFixed(digits);
  return Buffer.from(
    `{"time":${timeMs},"celsius":${value(2)},"humidity":${value(1)},"volts":${value(3)},"rssi":-${value(0)},"state":"running","firmware":"2.14.1","serial":"SN-${device * 7919}","alarms":[]}`,
  );
}

class Device extends Source {
  override get origin(): Origin {
    return { clientId: this.clientId, user: '' };
  }
}

export interface Filled {
  readonly bytesPerMessage: number;
  /** The CPU time of the recorder and the archive, without that for making the reports. */
  readonly microsecondsPerMessage: number;
  readonly files: number;
  /** The number of messages of `WANTED_DEVICE`. */
  readonly wanted: number;
}

/** Records the reports of random devices, spread over the last day. */
export async function fillArchive(dir: string, devices: number, messages: number): Promise<Filled> {
  const beganMs = Date.now() - DAY_MS;
  let nowMs = beganMs;
  const clock = { nowMs: () => nowMs, dateMs: () => nowMs };
  const warn = (fields: object, text: string) => console.error(text, fields);
  const archive = new NodeArchive({
    dir,
    storeDir: undefined,
    logAgeMs: DAY_MS,
    previousRunAtMs: 0,
    warn,
    ...clock,
  });
  archive.configure([{ tenant: 'default', settings: SETTINGS }]);
  const { port1, port2 } = new MessageChannel();
  const recorder = new Recorder(clock.dateMs, { u32: () => randomInt(2 ** 32) } as Random);
  recorder.filters = new Map([['default', SETTINGS.filters]]);
  recorder.connect(batch => port1.postMessage(batch, batch.buffer ? [batch.buffer] : []), LOG_BYTES_MAX);
  port1.on('message', receipt => recorder.confirm(receipt));
  archive.attach(port2);
  const tenant = new Tenant('default', hashKeys(1));
  let [wanted, cpuMicroseconds] = [0, 0];
  const timed = async (work: () => Promise<void>) => {
    const before = process.cpuUsage();
    await work();
    const { user, system } = process.cpuUsage(before);
    cpuMicroseconds += user + system;
  };
  for (let done = 0; done < messages; done += CHUNK_MESSAGES) {
    if (done % PROGRESS_MESSAGES === 0)
      process.stderr.write(`${done.toLocaleString('en')} of ${messages.toLocaleString('en')} messages\n`);
    const chunk = Array.from({ length: Math.min(CHUNK_MESSAGES, messages - done) }, (_, at) => {
      const device = randomInt(devices);
      wanted += Number(device === WANTED_DEVICE);
      const timeMs = beganMs + Math.floor(((done + at) * DAY_MS) / messages);
      return { source: new Device(clientIdOf(device)), publication: publicationOf(tenant, device, timeMs) };
    });
    await timed(async () => {
      for (const { publication, source } of chunk) {
        nowMs = publication.publishedAtMs;
        recorder.record(publication, source);
      }
      do await sleep(0);
      while (archive.folders.get('default')!.files.closedLogs.length > 0);
    });
  }
  recorder.close();
  await timed(() => archive.close());
  port1.close();
  const { bytes, files, recordedMessages } = archive.status.folders[0]!;
  if (recordedMessages !== messages)
    throw new Error(`the archive has ${recordedMessages} of ${messages} messages`);
  return {
    bytesPerMessage: bytes / messages,
    microsecondsPerMessage: cpuMicroseconds / messages,
    files,
    wanted,
  };
}

function publicationOf(tenant: Tenant, device: number, timeMs: number): Publication {
  const publication = new Publication();
  publication.topic = new Topic(tenant, (publication.topicBytes = Buffer.from(topicOf(device))));
  publication.publishedAtMs = timeMs;
  publication.qos = 1;
  publication.buffer = reportOf(device, timeMs);
  publication.payloadEnd = publication.buffer.length;
  return publication;
}
