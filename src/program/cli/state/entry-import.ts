import { createHash } from 'node:crypto';
import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { QUEUE } from '../../../admin/ops/queues/record.js';
import { BRIDGE } from '../../../broker/records/definitions.js';
import { prefixOf, RECORD_PREFIX } from '../../../broker/records/records.js';
import { ShoalError } from '../../../common/base/errors.js';
import { RecordReader } from '../../../common/contract/state.js';
import { Backoff } from './backoff.js';
import { type ImportedRecord, RecordImport } from './record-import.js';
import { readEntry } from './restorable.js';

const ENTRIES_AT_ONCE = 16;

/** Reports something that the import has skipped. */
export type Remark = (remark: string) => void;

/** Imports map entries whose keys do not exist yet, several at a time. A standalone node takes only the records among them. */
export class EntryImport {
  /** The numbers of entries that the cluster now has with the imported value, and with one of its own. */
  taken = 0;
  present = 0;
  /** The records of queues and bridges, which wait for `finish`. A cluster has about a thousand at most. */
  private readonly connectors: ImportedRecord[] = [];
  private readonly port: AdminPort;
  private readonly remark: Remark;
  private readonly records: RecordImport;
  private readonly existing: AsyncIterable<Buffer>;
  /** The digest of each entry that the cluster had. It is read when the first entry arrives. */
  private digests: ReadonlyMap<string, string> | undefined;
  private readonly underWay: Promise<void>[] = [];
  /** True once the node has refused an entry, as it does without a cluster. Further entries are skipped. */
  private isRefused = false;

  /** `existing` yields the stream of the cluster's own entries. */
  constructor(port: AdminPort, existing: AsyncIterable<Buffer>, remark: Remark) {
    this.port = port;
    this.existing = existing;
    this.remark = remark;
    this.records = new RecordImport(port);
  }

  async put(body: Uint8Array): Promise<void> {
    const { key, value: bytes } = readEntry(body);
    const value = Buffer.from(bytes).toString('base64');
    this.digests ??= await digestsOf(this.existing);
    if (this.underWay.length >= ENTRIES_AT_ONCE) await Promise.all(this.underWay.splice(0));
    if (this.digests.has(key) && this.digests.get(key) !== digestOf(bytes)) this.present++;
    else if (key.startsWith(RECORD_PREFIX)) await this.putRecord({ key, value });
    else if (!this.isRefused) {
      const putting = this.putOne(key, value);
      // Its failure is thrown when the batch is awaited.
      putting.catch(() => undefined);
      this.underWay.push(putting);
    }
  }

  private async putRecord(record: ImportedRecord): Promise<void> {
    if ([QUEUE, BRIDGE].some(kind => record.key.startsWith(prefixOf(kind)))) this.connectors.push(record);
    else await this.records.add(record);
    this.taken++;
  }

  private async putOne(key: string, value: string): Promise<void> {
    const backoff = new Backoff();
    try {
      for (;;) {
        const body = { key, value, expected: 0 };
        const { outcome } = await call(this.port, 'POST /kv/map/put', { body });
        if (outcome === 'done') break;
        // The key may have existed already, or this put may have succeeded without a response.
        const found = await call(this.port, 'POST /kv/map/get', { body: { key } });
        if (found.outcome === 'found') break;
        await backoff.wait(`the map did not take ${JSON.stringify(key)}`);
      }
      this.taken++;
    } catch (error) {
      if (!(error instanceof ShoalError) || !error.message.startsWith('the map is kept by a cluster'))
        throw error;
      if (!this.isRefused) this.remark(`entries of the map are left out: ${error.message}`);
      this.isRefused = true;
    }
  }

  async finish(): Promise<void> {
    await Promise.all(this.underWay);
    await this.records.flush();
    for (const record of this.connectors) await this.records.add(record);
    await this.records.flush();
  }
}

async function digestsOf(pieces: AsyncIterable<Buffer>): Promise<Map<string, string>> {
  const digests = new Map<string, string>();
  const records = new RecordReader();
  for await (const piece of pieces)
    for (const { body } of records.take(piece)) {
      const { key, value } = readEntry(body);
      digests.set(key, digestOf(value));
    }
  return digests;
}

function digestOf(value: Uint8Array): string {
  return createHash('sha256').update(value).digest('base64');
}
