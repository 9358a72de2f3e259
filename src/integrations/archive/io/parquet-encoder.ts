/** Encodes records as Parquet, for the files of the archive and for an export. */

import { gzipSync } from 'node:zlib';
import { ByteWriter, type ColumnSource, ParquetWriter } from 'hyparquet-writer';
import { bufferOf, NO_BYTES } from '../../../common/base/bytes.js';
import { UUID_BYTES } from '../../../common/base/uuid.js';
import type { RecordView } from '../record.js';
import { SCHEMA } from './parquet-rows.js';

const OUTPUT_BYTES = 256 * 1024;
/** Longer topics are cut in the statistics. */
const STATISTICS_BYTES_MAX = 256;

/** Each method returns the next bytes of the file, which are valid until the next call. */
export class ParquetEncoder {
  private readonly tenant: string;
  private readonly isSortedByTopic: boolean;
  private readonly output = new ByteWriter(OUTPUT_BYTES);
  private readonly writer = new ParquetWriter({
    writer: this.output,
    schema: SCHEMA,
    codec: 'GZIP',
    compressors: { GZIP: bytes => gzipSync(bytes, { level: 1 }) },
    statistics: false,
    statisticsTruncateLength: STATISTICS_BYTES_MAX,
  });

  /** If the rows are sorted by topic, their buffer must stay unchanged until the end, because the statistics refer to it. */
  constructor(tenant: string, { isSortedByTopic }: { readonly isSortedByTopic: boolean }) {
    this.isSortedByTopic = isSortedByTopic;
    this.tenant = tenant;
  }

  async rowGroup(view: RecordView, starts: readonly number[]): Promise<Buffer> {
    await this.writer.write({
      columnData: columnsOf(this.tenant, view, starts, this.isSortedByTopic),
      rowGroupSize: starts.length,
    });
    return this.takeOutput();
  }

  async end(): Promise<Buffer> {
    await this.writer.finish();
    return this.takeOutput();
  }

  private takeOutput(): Buffer {
    const bytes = bufferOf(this.output.getBytes());
    this.output.index = 0;
    return bytes;
  }
}

function columnsOf(
  tenant: string,
  view: RecordView,
  starts: readonly number[],
  isIndexed: boolean,
): ColumnSource[] {
  const { buffer, byteOffset } = view.bytes;
  const part = (start: number, end: number) => new Uint8Array(buffer, byteOffset + start, end - start);
  const [topics, clients, users] = [new NameColumn(view), new NameColumn(view), new NameColumn(view)];
  const [ids, payloads]: [Uint8Array[], Uint8Array[]] = [[], []];
  const [timestamps, qos, retain, properties]: [bigint[], number[], boolean[], string[]] = [[], [], [], []];
  const kinds: (string | null)[] = [];
  for (const start of starts) {
    const { topicStart, clientStart, userStart, propertiesStart, payloadStart, end } = view.read(start);
    ids.push(part(start, start + UUID_BYTES));
    topics.add(topicStart, clientStart);
    clients.add(clientStart, userStart);
    users.add(userStart, propertiesStart);
    timestamps.push(BigInt(view.timestamp));
    qos.push(view.qos);
    retain.push(view.retain);
    properties.push(view.propertiesJson);
    payloads.push(part(payloadStart, end));
    kinds.push(view.kind ?? null);
  }
  const columns: ColumnSource[] = [
    { name: 'id', data: ids, encoding: 'PLAIN' },
    { name: 'tenant', data: starts.map(() => tenant), encoding: 'RLE_DICTIONARY' },
    { name: 'topic', data: topics.data, encoding: topics.encoding, statistics: isIndexed },
    { name: 'clientid', data: clients.data, encoding: clients.encoding, bloomFilter: isIndexed },
    { name: 'username', data: users.data },
    { name: 'timestamp', data: timestamps, encoding: 'PLAIN', statistics: true },
    { name: 'qos', data: qos, encoding: 'RLE_DICTIONARY' },
    { name: 'retain', data: retain },
    { name: 'properties', data: properties, encoding: 'RLE_DICTIONARY' },
    { name: 'payload', data: payloads, encoding: 'PLAIN' },
    { name: 'kind', data: kinds, encoding: kinds.some(Boolean) ? 'RLE_DICTIONARY' : 'PLAIN' },
  ];
  return columns.map(source => ({ ...source, offsetIndex: false }));
}

/** Collects the values of a column of names, in which an empty name is null. Adjacent equal names share one view. */
class NameColumn {
  readonly data: (Uint8Array | null)[] = [];
  private readonly bytes: Buffer;
  private last: Uint8Array = NO_BYTES;
  private runs = 0;

  constructor({ bytes }: RecordView) {
    this.bytes = bytes;
  }

  /** Saves the library the search for a dictionary if few names repeat. */
  get encoding(): 'RLE_DICTIONARY' | 'PLAIN' {
    return this.runs > 0 && this.runs * 4 < this.data.length ? 'RLE_DICTIONARY' : 'PLAIN';
  }

  add(start: number, end: number): void {
    const { bytes, last } = this;
    let at = end - start - 1;
    if (last.length === end - start) while (at >= 0 && last[at] === bytes[start + at]) at--;
    if (at >= 0) {
      this.last = new Uint8Array(bytes.buffer, bytes.byteOffset + start, end - start);
      this.runs++;
    }
    this.data.push(start === end ? null : this.last);
  }
}
