/** The pruning by statistics and Bloom filters must never hide a row, so each search is compared with a plain scan. */
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { writeUuid } from '../../../../../src/common/base/uuid.js';
import { matches } from '../../../../../src/common/topic/topic.js';
import { type ArchivedMessage, LOG_BYTES_MAX } from '../../../../../src/integrations/archive/archive.js';
import { CheckedReader } from '../../../../../src/integrations/archive/io/checked-file.js';
import { mayHaveClient } from '../../../../../src/integrations/archive/io/client-filter.js';
import { readParquet, writeParquet } from '../../../../../src/integrations/archive/io/parquet-file.js';
import { blockOf, RecordView } from '../../../../../src/integrations/archive/record.js';
import { cases, randomFor } from '../../../../support/seed.js';

/** UTF-16 and UTF-8 sort the last two differently, and the long name is cut in the statistics. */
const NAMES = [
  'a',
  '$',
  'a-',
  'a0',
  '',
  '\ufeffa',
  `${'é'.repeat(140)}x`,
  `${'é'.repeat(140)}y`,
  '\uffee',
  '😀',
];
const ROWS = 12_000;

const folder = mkdtempSync(join(tmpdir(), 'shoalmq-parquet-'));
const path = join(folder, 'rows.parquet');
const view = new RecordView(Buffer.alloc(LOG_BYTES_MAX));
const written: ArchivedMessage[] = [];

function read(file: string, filter?: string, clientId?: string): ArchivedMessage[] {
  const found: ArchivedMessage[] = [];
  const wanted = { filter, clientId: clientId === undefined ? undefined : Buffer.from(clientId) };
  readParquet(file, wanted, view, () => found.push(view.toMessage()));
  return found.sort((one, other) => (one.id < other.id ? -1 : 1));
}

beforeAll(async () => {
  const random = randomFor('parquet rows');
  const name = () => NAMES[random.u32() % NAMES.length]!;
  const starts = Array.from({ length: ROWS }, (_, row) => {
    const topic = row % 7 === 0 ? name() || '/' : `${name()}/${name()}`;
    const properties =
      row % 5 === 0 ? { messageExpiryInterval: row, userProperties: [[name(), '"']] as const } : {};
    const append = (part: string | Buffer, at: number) => at + Buffer.from(part).copy(view.bytes, at);
    writeUuid(view.words, (view.start = view.end), 1_800_000_000_000 + (row >> 2), row, 7);
    view.qos = row % 3;
    view.retain = row % 2 === 0;
    // Some row groups have no kind at all.
    view.kind = topic >= 'a' && topic < 'b' ? undefined : (['publish', 'will', 'delayed'] as const)[row % 4];
    view.clientStart = append(topic, view.topicStart);
    // Some row groups have no client id at all.
    view.userStart = append(topic >= 'a' && topic < 'b' ? '' : `${name()}${row % 400}`, view.clientStart);
    view.propertiesStart = append(name(), view.userStart);
    view.payloadStart = append(blockOf(properties), view.propertiesStart);
    view.end = append(Buffer.alloc(row === 100 ? 1_100_000 : row % 4, row), view.payloadStart);
    view.writeHead();
    written.push(view.toMessage());
    return view.start;
  });
  await writeParquet(path, 'default', view, starts);
});
afterAll(() => rmSync(folder, { recursive: true }));

it('returns all rows as they were written', () => {
  expect(JSON.stringify(read(path)) === JSON.stringify(written)).toBe(true);
});

it.each([...NAMES.flatMap(name => [`${name}/#`, `${name}/😀`]), 'a', '😀', '+', '+/a', '/', 'absent'])(
  'finds exactly the rows of the filter %#',
  filter => {
    const ids = written.filter(({ topic }) => matches(filter, topic)).map(({ id }) => id);
    expect(read(path, filter).map(({ id }) => id)).toEqual(ids);
  },
);

it.each(['\ufeffa3', 'a3', '😀399', '7', 'absent'])(
  'finds exactly the rows of the client id %#',
  clientId => {
    expect(read(path, undefined, clientId)).toEqual(written.filter(({ clientid }) => clientid === clientId));
  },
);

it.each(['#', '$/#', '$/a', '+/a'])('finds exactly the rows of a client id on %s', filter => {
  const rows = written.filter(({ topic, clientid }) => clientid !== null && matches(filter, topic));
  for (const { clientid } of [rows[0], rows.at(-1)!])
    expect(read(path, filter, clientid!)).toEqual(rows.filter(row => row.clientid === clientid));
});

it('knows from the client filter alone that most other clients are absent', () => {
  const fd = openSync(path, 'r');
  const file = new CheckedReader(fd);
  const absent = Array.from({ length: 500 }, (_, at) => Buffer.from(`device-${at}`));
  const mistaken = absent.filter(clientId => mayHaveClient(file, clientId, '#'));
  closeSync(fd);
  expect(mistaken.length).toBeLessThan(20);
});

it('throws for a file that is cut short', () => {
  const [whole, cut] = [readFileSync(path), join(folder, 'cut.parquet')];
  const random = randomFor('cut parquet');
  for (let at = 0; at < cases(20); at++) {
    writeFileSync(cut, whole.subarray(0, at === 0 ? 0 : random.u32() % whole.length));
    expect(() => read(cut)).toThrow();
  }
});
