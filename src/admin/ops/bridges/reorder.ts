/**
 * Moves the messages that a sink has collected itself behind those that were handed over, which are older. A queue can only
 * grow at its end, so they are appended again with their ids, and then removed. The messages that arrive meanwhile are moved
 * by the next pass, which is much shorter.
 */
import { crc32 } from 'node:zlib';
import { SESSION_EXPIRY_NEVER } from '../../../broker/codec/codec.js';
import { messageIn, type RawEntry } from '../../../common/clients/raw-entries.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { recordIdOf } from '../../../integrations/connector/sink-record.js';
import { readEntries, removeEntries, type SeqSpan } from '../clients/own-queues.js';
import type { RequestContext } from '../clients/request-context.js';

export interface SinkName {
  readonly tenant: string;
  readonly name: string;
}

/** Steady traffic never lets a pass find nothing. The last pass takes about one round trip to the store. */
const PASSES_MAX = 5;

/** Returns an entry with the id that its sink would give it, so that another position does not change the id. */
export function withId(entry: RawEntry, { tenant, name }: SinkName): RawEntry {
  if (entry.ids.length > 0) return entry;
  return { ...entry, ids: recordIdOf(messageIn(entry), entry.seq, name, tenant, crc32) };
}

export class Reordering {
  private readonly sink: SinkName;
  private span: SeqSpan = { fromSeq: 0 };
  private passes = 0;
  private movedInPass = 0;

  constructor(sink: SinkName) {
    this.sink = sink;
  }

  /** Works for a few seconds, and returns whether it has finished. @throws ClientsError. */
  async proceed(context: RequestContext): Promise<boolean> {
    const { sink } = this;
    const client = { tenant: sink.tenant, clientId: BRIDGE_ID_PREFIX + sink.name };
    for (; this.passes < PASSES_MAX; this.passes++) {
      const { fromSeq } = this.span;
      const scan = { from: String(fromSeq), limit: 1, payloadBytesMax: 0 };
      const endSeq = this.span.endSeq ?? (await readEntries(context, client, scan)).endSeq;
      const { count, rest } = await removeEntries(context, {
        from: { ...client, expirySeconds: SESSION_EXPIRY_NEVER },
        fromSeq,
        endSeq,
        skips: entry => entry.ids.length > 0,
        to: { clientId: client.clientId, convert: entry => withId(entry, sink) },
      });
      this.movedInPass += count;
      this.span = rest ?? { fromSeq: endSeq };
      if (rest !== undefined) return false;
      if (this.movedInPass === 0) break;
      this.movedInPass = 0;
    }
    return true;
  }
}
