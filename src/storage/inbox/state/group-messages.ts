import type { ByteReader } from '../../../common/base/bytes.js';
import { groupOfEntry } from '../../../common/contract/queue-entry.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, readOrdered53 } from '../../kv/keys.js';
import { isEmpty } from '../../kv/kv.js';
import { type Client, InboxKeys, NUMBER_BYTES, nameOf } from '../format/keys.js';
import { readReturnDone } from '../format/queue-commands.js';
import { expanded } from './bodies.js';
import type { SessionRecord } from './session-record.js';

/** A detached session whose queue may hold messages of shared groups. Only its range's leader uses the fields below. */
export interface AwayMember extends Client {
  /** The queue has been searched below this sequence number. */
  searchedSeq: number;
  /** The groups that the search has found, each with the sequence number from which it may have messages. */
  readonly groups: Map<string, number>;
  /** For some of these groups, the time since which the leader has always found another member connected. */
  readonly servedSinceMs: Map<string, number>;
}

/** A returned message: its number from the range's counter, and its former queue entry. */
export interface ReturnedMessage {
  readonly number: number;
  readonly entry: Uint8Array;
}

/**
 * Stores the messages that members have *returned* to their shared groups, and knows the members that may have to.
 *
 * One command takes a message out of a queue and writes it as an `h` entry (keys.ts), which belongs to no session. The
 * client can therefore reconnect at any time, and never gets a message that is on its way to another member. The entry
 * is deleted when the group has the message (inbox/background/group-returns.ts). A message is returned when
 * - its session has ended (garbage.ts), also if that happened between the choice of the member and the insert,
 * - its connection has unsubscribed from the group, and lists it in INBOX_ACKED,
 * - its session has been detached for long enough, and the leader lists it in RETURN.
 */
export class GroupMessages {
  /** Both maps are keyed by {@link nameOf}. */
  readonly awayMembers = new Map<string, AwayMember>();
  /** The clients that have `h` entries. */
  readonly returners = new Map<string, Client>();
  /** Is told of each client that returns a message. */
  onReturned: ((client: Client) => void) | undefined;
  private readonly keys = new InboxKeys();

  /** Updates `awayMembers` after a session was loaded, attached or detached, or has got its first group message. */
  track({ tenant, clientId, hasGroupMessages, isAttached }: SessionRecord): void {
    if (!hasGroupMessages) return;
    const name = nameOf(tenant, clientId);
    if (isAttached) this.awayMembers.delete(name);
    else
      this.awayMembers.set(name, {
        tenant,
        clientId,
        searchedSeq: 0,
        groups: new Map(),
        servedSinceMs: new Map(),
      });
  }

  untrack({ tenant, clientId, hasGroupMessages }: SessionRecord): void {
    if (hasGroupMessages) this.awayMembers.delete(nameOf(tenant, clientId));
  }

  add(client: Client, { number, entry }: ReturnedMessage, writer: KvWriter): void {
    writer.put(this.keys.returned(client, number), expanded(entry, writer));
    this.addReturner(client);
    this.onReturned?.(client);
  }

  addReturner({ tenant, clientId }: Client): void {
    this.returners.set(nameOf(tenant, clientId), { tenant, clientId });
  }

  /** Applies RETURN_DONE. */
  done(input: ByteReader, writer: KvWriter): void {
    const { client, numbers } = readReturnDone(input);
    for (const number of numbers) writer.remove(this.keys.returned(client, number));
    if (isEmpty(writer, this.keys.allReturned(client)))
      this.returners.delete(nameOf(client.tenant, client.clientId));
  }

  /** Reads a client's oldest returned messages, until it has `countMax` of them or more than `bytesMax`. */
  oldest(client: Client, countMax: number, bytesMax: number, reader: KvReader): ReturnedMessage[] {
    const { start, end } = this.keys.allReturned(client);
    const found: ReturnedMessage[] = [];
    let bytes = 0;
    reader.scan(start, end, (key, entry) => {
      found.push({ number: readOrdered53(key, key.length - NUMBER_BYTES), entry: copyOf(entry) });
      bytes += entry.length;
      return found.length < countMax && bytes <= bytesMax;
    });
    return found;
  }

  clear(): void {
    this.awayMembers.clear();
    this.returners.clear();
  }
}

/**
 * Returns the group to which a queue entry may be returned, or '' if it must stay. A QoS 2 message that may have been
 * sent belongs to its member [MQTT-4.8.2-5].
 */
export function returnableTo(entry: Uint8Array, seq: number, sentSeq: number): string {
  return entry[0] === 2 && seq <= sentSeq ? '' : groupOfEntry(entry);
}
