import { type AdminPort, call } from '../../../admin/api/io/client.js';
import { IMPORT_BYTES_MAX, IMPORT_RECORDS_MAX } from '../../../broker/records/budgets.js';

/** A record of a backup. Its value is in Base64. */
export interface ImportedRecord {
  readonly key: string;
  readonly value: string;
}

/** Sends the records of a backup to a node in batches, each of which shares a flush or a few entries of the map's log. */
export class RecordImport {
  private readonly port: AdminPort;
  private readonly gathered: ImportedRecord[] = [];
  private bytes = 0;

  constructor(port: AdminPort) {
    this.port = port;
  }

  async add(record: ImportedRecord): Promise<void> {
    this.bytes += Buffer.byteLength(JSON.stringify(record));
    // The other half of a request has room for the largest record.
    if (this.gathered.push(record) === IMPORT_RECORDS_MAX || this.bytes >= IMPORT_BYTES_MAX / 2)
      await this.flush();
  }

  /** Resolves when the node has all records that were added. */
  async flush(): Promise<void> {
    const records = this.gathered.splice(0);
    this.bytes = 0;
    if (records.length > 0) await call(this.port, 'POST /api/v1/records/import-batch', { body: { records } });
  }
}
