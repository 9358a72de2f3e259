/** The files of the message archive, apart from what the specification of Parquet defines. */
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach } from 'vitest';
import { writeUuid } from '../../src/common/base/uuid.js';
import { type ArchivedMessage, GAP_REASONS, MESSAGE_KINDS } from '../../src/integrations/archive/archive.js';
import type { Peer } from '../../src/integrations/archive/gaps.js';
import { CheckedReader, CheckedWriter } from '../../src/integrations/archive/io/checked-file.js';
import { clientFilterOf, mayHaveClient } from '../../src/integrations/archive/io/client-filter.js';
import {
  type ArchiveFile,
  fileNameOf,
  folderNameOf,
  parseFileName,
} from '../../src/integrations/archive/io/file-names.js';
import { type FolderState, readState, writeState } from '../../src/integrations/archive/io/folder-state.js';
import { appendBlock, readLog } from '../../src/integrations/archive/io/log-file.js';
import { readPeers, writePeers } from '../../src/integrations/archive/io/peer-list.js';
import {
  readWatermark,
  type SavedWatermark,
  writeWatermark,
} from '../../src/integrations/archive/io/watermark.js';
import { blockOf, RecordView, recordOf } from '../../src/integrations/archive/record.js';
import { positionOf } from '../../src/integrations/archive/slices.js';
import { Golden } from '../support/golden/golden.js';
import { NOW_MS, TENANT } from '../support/golden/values.js';

const golden = new Golden('archive');
let folder: string;

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), 'shoalmq-golden-'));
});

afterEach(() => rmSync(folder, { recursive: true }));

function file<Value>(
  name: string,
  write: (dir: string, value: Value) => void,
  read: (dir: string) => unknown,
) {
  return {
    write(value: Value) {
      write(folder, value);
      return readFileSync(join(folder, name));
    },
    read(bytes: Buffer) {
      writeFileSync(join(folder, name), bytes);
      return read(folder);
    },
  };
}

function writeMessage(dir: string, message: Omit<ArchivedMessage, 'id'>): void {
  const view = new RecordView(Buffer.alloc(256));
  const append = (part: string | Buffer | null, at: number) =>
    at + Buffer.from(part ?? '').copy(view.bytes, at);
  writeUuid(view.words, 0, message.timestamp, 2 ** 30 + 5, 0x0a0b0c0d);
  view.qos = message.qos;
  view.retain = message.retain;
  view.kind = message.kind;
  view.clientStart = append(message.topic, view.topicStart);
  view.userStart = append(message.clientid, view.clientStart);
  view.propertiesStart = append(message.username, view.userStart);
  view.payloadStart = append(blockOf(message.properties), view.propertiesStart);
  view.end = append(Buffer.from(message.payloadBase64, 'base64'), view.payloadStart);
  view.writeHead();
  appendBlock(join(dir, 'log'), 0, view.bytes.subarray(0, view.end));
}

function readMessage(dir: string): ArchivedMessage | undefined {
  const view = new RecordView(Buffer.alloc(256));
  const found: ArchivedMessage[] = [];
  readLog(join(dir, 'log'), 256, view, () => found.push(view.toMessage()));
  return found[0];
}

golden.format('block of a log', file('log', writeMessage, readMessage), {
  topic: 'plant/1',
  clientid: 'the device',
  username: 'user',
  timestamp: NOW_MS,
  qos: 2,
  retain: true,
  properties: { contentType: 'text', userProperties: [['unit', 'bars']], messageExpiryInterval: 9 },
  payloadBytes: 11,
  payloadBase64: btoa('the payload'),
});

for (const kind of MESSAGE_KINDS)
  golden.format(`block of a log with the kind ${kind}`, file('log', writeMessage, readMessage), {
    topic: 'plant/1',
    clientid: 'the device',
    username: 'user',
    timestamp: NOW_MS,
    qos: 1,
    retain: false,
    kind,
    properties: {},
    payloadBytes: 11,
    payloadBase64: btoa('the payload'),
  });

function writeChecked(dir: string, { content, footer }: Record<string, Buffer>): void {
  const fd = openSync(join(dir, 'checked'), 'w');
  new CheckedWriter(fd).end(Buffer.concat([content!, footer!]));
  closeSync(fd);
}

function readChecked(dir: string): Record<string, Buffer> {
  const fd = openSync(join(dir, 'checked'), 'r');
  try {
    const reader = new CheckedReader(fd);
    return { content: reader.read(0, 11), footer: reader.footer };
  } finally {
    closeSync(fd);
  }
}

golden.format('checksums of a Parquet file', file('checked', writeChecked, readChecked), {
  content: Buffer.from('the content'),
  footer: Buffer.from('footer\x06\0\0\0PAR1'),
});

const CLIENTS = ['the device', 'another', 'absent'];
const TOPICS = ['plant/1', '$SYS/brokers/a'];
type Sender = readonly [clientid: string, topic: string];

golden.format<readonly Sender[]>(
  'client filter of a Parquet file',
  {
    write(senders) {
      const rest = { id: positionOf(NOW_MS), username: null, timestamp: NOW_MS, qos: 0, retain: false };
      const records = senders.map(([clientid, topic]) =>
        recordOf({ ...rest, topic, clientid, properties: {}, payloadBytes: 0, payloadBase64: '' }),
      );
      const starts = records.map((_, at) => Buffer.concat(records.slice(0, at)).length);
      return clientFilterOf(new RecordView(Buffer.concat(records)), starts);
    },
    read(bytes) {
      const file = {
        bytes: bytes.length,
        read: (at: number, length: number) => bytes.subarray(at, at + length),
      };
      const all = CLIENTS.flatMap(clientid => TOPICS.map((topic): Sender => [clientid, topic]));
      return all.filter(([clientid, topic]) => mayHaveClient(file, Buffer.from(clientid), topic));
    },
  },
  [
    [CLIENTS[0], TOPICS[0]],
    [CLIENTS[0], TOPICS[1]],
    [CLIENTS[1], TOPICS[0]],
  ],
);

golden.format<SavedWatermark>('watermark', file('watermark.bin', writeWatermark, readWatermark), {
  untilMs: NOW_MS,
  stoppedAtMs: NOW_MS + 1,
});

golden.format<readonly Peer[]>('other nodes', file('peers.json', writePeers, readPeers), [
  { name: 'present', fromMs: 1 },
  { name: 'gone', fromMs: 2, toMs: 3 },
]);

golden.format<readonly Peer[]>('another node without clients', file('peers.json', writePeers, readPeers), [
  { name: 'store', fromMs: 1, isStore: true },
]);

golden.format<FolderState>('state of a folder', file('state.json', writeState, readState), {
  format: 1,
  tenant: TENANT,
  createdAtMs: 2,
  settings: { filters: ['plant/#'], keepDays: 3, bytesMax: 4 },
  periods: [{ fromMs: 5, filters: ['#'] }],
  gaps: [{ fromMs: 6, toMs: 7, reason: 'crash' }],
  deletedUntilMs: 8,
  parquetFiles: 9,
});

const names = {
  write: (one: ArchiveFile) => Buffer.from(fileNameOf(one)),
  read: (bytes: Buffer) => parseFileName(bytes.toString()),
};
const LOG = { serial: NOW_MS, tag: '0a1b2c3d', isLog: true, firstMs: 0, lastMs: 0, bytes: 0 };
golden.format('name of a log', names, LOG);
golden.format('name of a hidden log', names, { ...LOG, isHidden: true });
golden.format('name of a Parquet file', names, {
  ...LOG,
  isLog: false,
  firstMs: NOW_MS + 1,
  lastMs: NOW_MS + 2,
});
golden.value('names of folders', () => ['acme', 'Acme/1', 'con'].map(folderNameOf));
golden.codes('reason of a gap', Object.fromEntries(GAP_REASONS.map(reason => [reason, reason])));
