import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { onlyKey } from '../../kv/kv.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import { type Client, InboxKeys, nameOf } from '../format/keys.js';
import { READ } from '../format/read-kinds.js';
import type { InboxCoprocessor } from '../inbox.js';
import type { Sessions } from '../state/sessions.js';

export interface ClientLookupsContext {
  readonly proposer: { readonly directory: RangeDirectory };
  readonly reads: RangeReads;
  readonly engine: KvReader;
  sessions(): Sessions;
}

interface Lookup {
  readonly client: Client;
  /** Takes the newest number of the range's counter if the client has something stored, and otherwise undefined. */
  readonly done: (newest: number | undefined, hasResponse: boolean) => void;
}

/** A range's response for one client. OTHER_RANGE means that the gateway's directory was out of date. */
const [NOTHING, STORED, OTHER_RANGE] = [0, 1, 2];
/** A lookup waits this long for a current answer, and then this long for that of any replica. */
const WAITS = { staleAfterMs: 1000, timeoutMs: 1300 };
/** The last client of a READ may exceed this size. */
const READ_BYTES_MAX = 32 * 1024; // @tiny 32 64

/**
 * Finds out whether clients have a session or a will in the store. The lookups of one turn share a READ.CLIENTS for each
 * range. If no replica answers, the client counts as having nothing stored.
 */
export class ClientLookups {
  private readonly context: ClientLookupsContext;
  /** The unsent lookups by range id. */
  private batches = new Map<number, Lookup[]>();
  private readonly keys = new InboxKeys();
  private readonly writer = new ByteWriter();

  constructor(context: ClientLookupsContext) {
    this.context = context;
    context.reads.serve(READ.CLIENTS, read => this.serve(read));
  }

  request(client: Client, done: Lookup['done']): void {
    const location = this.context.proposer.directory.find(this.keys.client(client.tenant, client.clientId));
    const lookup = { client, done };
    // All unknown ranges have the id 0, and one of them must not wait for another.
    if (location === undefined || location.range === 0) this.send([lookup]);
    else if (this.batches.get(location.range)?.push(lookup) === undefined)
      this.batches.set(location.range, [lookup]);
  }

  /** Sends the lookups that have gathered. Call it in each turn. */
  flush(): void {
    if (this.batches.size === 0) return;
    for (const batch of this.batches.values()) while (batch.length > 0) this.send(batch);
    this.batches = new Map();
  }

  /** Takes as many lookups from `batch` as fit into one READ, and sends it to the range of the first. */
  private send(batch: Lookup[]): void {
    const writer = this.writer.reset();
    let count = 0;
    for (; count < batch.length && writer.length < READ_BYTES_MAX; count++)
      writer.text(batch[count]!.client.tenant).text(batch[count]!.client.clientId);
    const lookups = batch.splice(0, count);
    const { tenant, clientId } = lookups[0]!.client;
    const span = onlyKey(this.keys.client(tenant, clientId));
    this.context.reads.request({ kind: READ.CLIENTS, span, body: writer.copy(), ...WAITS }, response => {
      const reader = response && new ByteReader(response.body);
      const newest = reader?.u53();
      for (const lookup of lookups) {
        const found = reader?.u8();
        if (found === OTHER_RANGE) this.send([lookup]);
        else lookup.done(found === STORED ? newest : undefined, found !== undefined);
      }
    });
  }

  private serve({ body, replica, respond }: ServedRead): void {
    const { meta } = replica.state!.coprocessor as InboxCoprocessor;
    const sessions = this.context.sessions();
    const isStored = ({ tenant, clientId }: Client): boolean =>
      // The client's session may be in the store group to which its tenant has moved.
      meta.placements.isMovedOut(tenant) ||
      sessions.load(tenant, clientId, this.context.engine) !== undefined ||
      sessions.firedWills.has(nameOf(tenant, clientId));
    const writer = this.writer.reset().u53(meta.newest);
    for (const reader = new ByteReader(body); reader.remaining > 0;) {
      const client = { tenant: reader.text(), clientId: reader.text() };
      writer.u8(!meta.holds(client) ? OTHER_RANGE : isStored(client) ? STORED : NOTHING);
    }
    respond(writer.view());
  }
}
