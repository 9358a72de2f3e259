import { type ByteReader, ByteWriter } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import type { InsertResult } from '../../contract/inbox.js';
import { type Inserted, readInserted, writeInserted } from '../../contract/inbox-messages.js';

const REPLY = new ByteWriter(256);

/** Sums the results of the parts or chunks of one message. */
export class InsertTotal implements Inserted {
  receivers = 0;
  dropped = 0;
  readonly named: Inserted['named'][number][] = [];

  /** Adds the output of a successful command, which `output` holds from behind its status. */
  add(output: ByteReader): void {
    const { receivers, dropped, named } = readInserted(output);
    this.receivers += receivers;
    this.dropped += dropped;
    this.named.push(...named);
  }

  addDropped(clientId: string, result: InsertResult): void {
    this.dropped++;
    this.named.push({ clientId, result });
  }

  /** Returns the reply to INBOX_INSERT, which is valid until the next call. */
  reply(): Uint8Array {
    writeInserted(REPLY.reset().u8(STATUS.OK), this);
    return REPLY.view();
  }
}
