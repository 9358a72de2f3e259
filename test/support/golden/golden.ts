/**
 * Golden bytes pin every format that is stored or goes between nodes. A change of a writer and its reader alike passes all
 * other tests, but it breaks upgrades and old data.
 *
 * A file in test/data/golden consists of entries: `## name`, and lines of `label: bytes`. Bytes are hexadecimal, or
 * ASCII in single quotes. `<name>` stands for a random number. White space means nothing, and an indented line continues
 * the one before. The files name no function and no source file, so they stay as they are when code moves.
 *
 * | file | formats |
 * | --- | --- |
 * | frames | frames between nodes, the store proxy and links |
 * | inbox | a scenario of sessions and retained messages: requests, commands, results, reads, stored keys and exports |
 * | ranges | Raft, snapshots, the records and commands of ranges, the journal, the map, orders and statuses |
 * | cluster | gossip, replicated maps, RPC, the registry of client ids, hashes and placements |
 * | files | the data directory, the redo log, backups and records |
 * | archive | the logs, file names and state of the message archive |
 * | devices | the record of a device |
 * | features | each field of the JSON schemas between nodes, but not the answers about clients, bridges and queues, which have none |
 *
 * complete.test.ts fails if a frame, command, read or kind of key has no golden bytes. To add a format:
 *
 * 1. Declare it with `golden.format`, giving each field another value, or add a step at the end of a scenario.
 * 2. Run `SHOALMQ_GOLDEN=add npm test -- test/golden`. It appends the missing entries, and never changes an existing one.
 * 3. Run `npm test -- test/golden`, and commit the entries with the code.
 *
 * If an existing entry fails, fix the product. A new version of a format gets entries of its own. If a store deliberately
 * sends other values in the same format, its step states the difference, and the entry stays. changes.ts lists changes of
 * formats that these tests must catch.
 */
import { appendFileSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../src/common/base/bytes.js';

const FOLDER = fileURLToPath(new URL('../../data/golden/', import.meta.url));
const COLUMNS = 110;

/** Maps random numbers, as latin1 strings of their bytes, to the names that stand for them. */
export type Placeholders = ReadonlyMap<string, string>;

export function textOf(bytes: Uint8Array, placeholders: Placeholders = new Map()): string {
  const all = Buffer.from(bytes).toString('latin1');
  for (const [random, name] of placeholders) {
    const at = all.indexOf(random);
    if (at < 0) continue;
    const [before, after] = [bytes.subarray(0, at), bytes.subarray(at + random.length)];
    return `${textOf(before, placeholders)} <${name}> ${textOf(after, placeholders)}`.trim();
  }
  const parts = all.split(/([ -&(-~]{4,96})/);
  // A little-endian number ends with zeros, so a space behind them usually separates two fields.
  const hexOf = (part: string) => part.match(/[^\0]{1,16}\0{0,16}|\0{1,16}/g) ?? [];
  return parts
    .flatMap((part, at) =>
      at % 2 === 1 ? `'${part}'` : hexOf(part).map(one => Buffer.from(one, 'latin1').toString('hex')),
    )
    .join(' ');
}

export function bytesOf(text: string): Buffer {
  const words = text.match(/'[^']*'|\S+/g) ?? [];
  return Buffer.concat(
    words.map(word => (word[0] === "'" ? Buffer.from(word.slice(1, -1)) : Buffer.from(word, 'hex'))),
  );
}

function wrap(line: string): string {
  const rows: string[] = [];
  for (const word of line.match(/'[^']*'|<[^>]*>|\S+/g) ?? []) {
    if (rows.length === 0) rows.push(word);
    else if (rows.at(-1)!.length + word.length < COLUMNS) rows[rows.length - 1] += ` ${word}`;
    else rows.push(`    ${word}`);
  }
  return rows.join('\n');
}

function readEntries(path: string): Map<string, string> {
  const entries = new Map<string, string>();
  for (const entry of (existsSync(path) ? readFileSync(path, 'utf8') : '').split(/^## /m).slice(1)) {
    const [name, ...rows] = entry.trimEnd().split('\n');
    if (entries.has(name!)) throw new Error(`${path} has two entries "${name}"`);
    entries.set(name!, rows.join('\n'));
  }
  return entries;
}

/** Returns the text behind a label, for each line of an entry that has it. */
function textsIn(entry: string, label: string): string[] {
  const lines = entry.replaceAll('\n    ', ' ').split('\n');
  return lines.filter(line => line.startsWith(`${label}:`)).map(line => line.slice(label.length + 1).trim());
}

/** Returns the bytes with a label in all golden files, each up to its first placeholder or its ` = `. */
export function allWith(label: string): Buffer[] {
  const entries = readdirSync(FOLDER).flatMap(file => [...readEntries(FOLDER + file).values()]);
  return entries
    .flatMap(entry => textsIn(entry, label))
    .map(text => bytesOf(/^(?:'[^']*'|[\da-f ])*/.exec(text)![0]));
}

/** Makes values comparable whatever their classes are. */
function plain(value: unknown): unknown {
  if (value instanceof Uint8Array) return textOf(value);
  if (value instanceof Map || value instanceof Set || Array.isArray(value)) return [...value].map(plain);
  if (typeof value !== 'object' || value === null) return value;
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, plain(field)]));
}

export interface Codec<Value> {
  /** It names the table in which complete.test.ts looks the first byte up. */
  readonly label?: string;
  write(value: Value): Uint8Array | Promise<Uint8Array>;
  read(bytes: Buffer, value: Value): unknown;
}

/** Returns the codec for a writer and a reader of little-endian fields. The reader must take all bytes. */
export function fields<Value>(
  write: (writer: ByteWriter, value: Value) => unknown,
  read: (reader: ByteReader) => unknown,
): Codec<Value> {
  return {
    write(value) {
      const writer = new ByteWriter();
      write(writer, value);
      return writer.copy();
    },
    read(bytes) {
      const reader = new ByteReader(bytes);
      const value = read(reader);
      expect(reader.remaining, 'the bytes that the reader has left').toBe(0);
      return value;
    },
  };
}

/** One golden file. Each of its methods declares a test. */
export class Golden {
  private readonly path: string;
  private readonly entries: Map<string, string>;
  private readonly declared = new Set<string>();

  constructor(file: string) {
    this.path = `${FOLDER}${file}.txt`;
    this.entries = readEntries(this.path);
    it('checks every entry of its golden file', () => {
      expect([...this.entries.keys()].filter(name => !this.declared.has(name))).toEqual([]);
    });
  }

  /** Checks that the writer makes the golden bytes of a value, and that the reader finds the value in them. */
  format<Value>(name: string, { label = 'bytes', write, read }: Codec<Value>, value: NoInfer<Value>): void {
    this.declare(name, async () => {
      this.compare(name, [`${label}: ${textOf(await write(value))}`]);
      const found = await read(bytesOf(textsIn(this.entries.get(name)!, label)[0]!), value);
      expect({ found: plain(found) }).toMatchObject({ found: plain(value) });
    });
  }

  /** Checks the lines that `record` returns. It suits formats whose writers and readers only a scenario can reach. */
  lines(name: string, record: () => readonly string[] | Promise<readonly string[]>): void {
    this.declare(name, async () => this.compare(name, await record()));
  }

  /** Checks a result on which nodes must agree, such as a hash. */
  value(name: string, compute: () => unknown): void {
    this.lines(name, async () => [`value: ${JSON.stringify(plain(await compute()))}`]);
  }

  /**
   * Checks each member of a table of codes. Its entry is named after the member, so a member that has been renamed needs
   * its former name in `formerNames`.
   */
  codes<Key extends string>(
    name: string,
    table: Readonly<Record<Key, unknown>>,
    formerNames: Partial<Record<Key, string>> = {},
  ): void {
    for (const key of Object.keys(table) as Key[])
      this.value(
        `${name}: ${(formerNames[key] ?? key).toLowerCase().replaceAll('_', ' ')}`,
        () => table[key],
      );
  }

  private declare(name: string, test: () => Promise<void>): void {
    if (this.declared.has(name)) throw new Error(`two formats are named "${name}"`);
    this.declared.add(name);
    it(name, test);
  }

  private compare(name: string, lines: readonly string[]): void {
    expect(lines.length, 'the number of recorded lines').toBeGreaterThan(0);
    const text = lines.map(wrap).join('\n');
    if (!this.entries.has(name)) {
      if (process.env.SHOALMQ_GOLDEN !== 'add')
        expect.fail(
          `${this.path} lacks "${name}". If the format is new, run this test with SHOALMQ_GOLDEN=add.`,
        );
      appendFileSync(this.path, `${this.entries.size > 0 ? '\n' : ''}## ${name}\n${text}\n`);
      this.entries.set(name, text);
    }
    expect(text, 'a released format must not change (test/support/golden/golden.ts)').toBe(
      this.entries.get(name),
    );
  }
}
