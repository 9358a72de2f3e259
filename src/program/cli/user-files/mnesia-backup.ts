/** Reads a backup of Erlang's database Mnesia: a `disk_log` whose items are in Erlang's external term format. */

/** An atom is a string. Tuples, lists and maps are arrays. Binaries and numbers stay bytes. */
export type Term = string | Buffer | readonly Term[];

const LOG_HEAD_BYTES = 8;
const ITEM_MAGIC = 'bWLA';
/** An item of this size has an MD5 in front of it. */
const CHECKED_ITEM_BYTES = 65_528;
const MD5_BYTES = 16;

const TAG = {
  SMALL_INTEGER: 97,
  INTEGER: 98,
  ATOM: 100,
  SMALL_TUPLE: 104,
  NIL: 106,
  STRING: 107,
  LIST: 108,
  BINARY: 109,
  SMALL_BIG: 110,
  MAP: 116,
  ATOM_UTF8: 118,
  SMALL_ATOM_UTF8: 119,
} as const;

/** Returns the fields of a table's records, beginning with the key. Throws if the backup is damaged. */
export function mnesiaRecords(backup: Buffer, table: string): (readonly Term[])[] {
  const records = new Map<string, readonly Term[]>();
  const log = new TermReader(backup);
  log.take(LOG_HEAD_BYTES);
  while (!log.isDone) {
    const bytes = log.unsigned(4);
    if (log.take(ITEM_MAGIC.length).toString() !== ITEM_MAGIC) throw new Error(`${table} is damaged`);
    if (bytes >= CHECKED_ITEM_BYTES) log.take(MD5_BYTES);
    // The first byte is the version of the term format.
    const [name, ...fields] = new TermReader(log.take(bytes).subarray(1)).term() as Term[];
    if (name !== table) continue;
    // A key alone deletes a record that was written while the backup ran.
    const key = JSON.stringify(fields[0]);
    if (fields.length === 1) records.delete(key);
    else records.set(key, fields);
  }
  return [...records.values()];
}

class TermReader {
  private readonly bytes: Buffer;
  private position = 0;

  constructor(bytes: Buffer) {
    this.bytes = bytes;
  }

  get isDone(): boolean {
    return this.position === this.bytes.length;
  }

  take(count: number): Buffer {
    if (this.position + count > this.bytes.length) throw new Error('a table ends too early');
    this.position += count;
    return this.bytes.subarray(this.position - count, this.position);
  }

  unsigned(bytes: number): number {
    return this.take(bytes).readUIntBE(0, bytes);
  }

  term(): Term {
    const tag = this.unsigned(1);
    switch (tag) {
      case TAG.SMALL_INTEGER:
        return this.take(1);
      case TAG.INTEGER:
        return this.take(4);
      case TAG.SMALL_BIG:
        return this.take(this.unsigned(1) + 1);
      case TAG.ATOM:
      case TAG.ATOM_UTF8:
      case TAG.STRING:
        return this.take(this.unsigned(2)).toString();
      case TAG.SMALL_ATOM_UTF8:
        return this.take(this.unsigned(1)).toString();
      case TAG.BINARY:
        return this.take(this.unsigned(4));
      case TAG.NIL:
        return [];
      case TAG.SMALL_TUPLE:
        return this.terms(this.unsigned(1));
      case TAG.LIST:
        return this.terms(this.unsigned(4) + 1).slice(0, -1);
      case TAG.MAP:
        return this.terms(this.unsigned(4) * 2);
      default:
        throw new Error(`a table has a value of the unknown type ${tag}`);
    }
  }

  private terms(count: number): Term[] {
    const terms: Term[] = [];
    while (terms.length < count) terms.push(this.term());
    return terms;
  }
}
