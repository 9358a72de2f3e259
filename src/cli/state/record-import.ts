import { type AdminPort, call } from '../../api/io/client.js';
import { ShoalError } from '../../base/errors.js';
import { IMPORT_BYTES_MAX, IMPORT_RECORDS_MAX } from '../../records/budgets.js';

/** A record of a backup. Its value is in Base64. */
export interface ImportedRecord {
  readonly key: string;
  readonly value: string;
}

/** Returns true for the refusal of a node whose release lacks the route that was called. */
export function isUnknownRoute(error: unknown): boolean {
  return error instanceof ShoalError && error.message.startsWith('no such route');
}

/** Sends the records of a backup to a node in batches, each of which shares a flush or a few entries of the map's log. */
export class RecordImport {
  private readonly port: AdminPort;
  private readonly gathered: ImportedRecord[] = [];
  private bytes = 0;
  /** Nodes up to release 0.6.0 take only single records. */
  private takesBatches = true;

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
    if (records.length === 0) return;
    this.takesBatches &&= await this.sendBatch(records);
    if (this.takesBatches) return;
    for (const body of records) await call(this.port, 'POST /api/v1/records/import', { body });
  }

  /** Resolves to false if the node does not have the route. */
  private async sendBatch(records: ImportedRecord[]): Promise<boolean> {
    try {
      await call(this.port, 'POST /api/v1/records/import-batch', { body: { records } });
      return true;
    } catch (error) {
      if (isUnknownRoute(error)) return false;
      throw error;
    }
  }
}
