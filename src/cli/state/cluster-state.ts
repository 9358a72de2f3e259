import { setTimeout as sleep } from 'node:timers/promises';
import type { InputOf } from '../../api/calls.js';
import { type AdminPort, call } from '../../api/io/client.js';
import { ByteWriter } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { RECORD, type StateRecord, writeRecord } from '../../contract/state.js';
import { PIECE_BYTES_MAX, type StateImported, type StateRead } from '../../ops/backups/commands.js';
import { QUEUE } from '../../ops/queues/record.js';
import { holeWords } from '../../ops/storage/holes.js';
import type { HoleRow } from '../../ops/storage/ranges.js';
import { BRIDGE } from '../../records/definitions.js';
import { prefixOf, RECORD_PREFIX } from '../../records/records.js';
import { isCleanWill } from '../../store/transfer/clean-wills.js';
import { ofGroup } from '../node-requests.js';
import { type Counts, FILE_RECORD, readJson } from './backup-file.js';
import { PlacementSnapshot } from './placement-snapshot.js';
import { type ImportedRecord, RecordImport } from './record-import.js';
import { readEntry } from './restorable.js';

/** Reads the cluster's stored state through any node, and imports state through any node. */

export type Service = ImportedService | 'map';
type ImportedService = 'retained' | 'sessions';

const PAUSE_MS = 10;
const PAUSE_MS_MAX = 250;
/** A transfer fails after this long without progress. A new cluster needs about ten seconds to create its ranges. */
const STALL_MS_MAX = 60_000;
const STALL_REMEDY =
  '"shoalmq cluster doctor" says what is wrong; then run the command again, and it resumes where it stopped.';
const HOLE_REMEDY = 'Start the nodes that have them, or add --partial to save all other data.';
const ENTRIES_AT_ONCE = 16;
/** Imported users and rules are in effect on all nodes after this time. */
const RECORDS_SETTLE_MS = 2_000;

/** Waits with exponential backoff, and throws when there has been no progress for `STALL_MS_MAX`. */
class Backoff {
  private pauseMs = PAUSE_MS;
  private sinceMs = performance.now();

  reset(): void {
    this.pauseMs = PAUSE_MS;
    this.sinceMs = performance.now();
  }

  async wait(what: string, remedy = STALL_REMEDY): Promise<void> {
    if (performance.now() - this.sinceMs > STALL_MS_MAX)
      throw new ShoalError('SHOAL_ADMIN_REFUSED', `${what} for ${STALL_MS_MAX / 1000} s`, { remedy });
    await sleep(this.pauseMs);
    this.pauseMs = Math.min(this.pauseMs * 2, PAUSE_MS_MAX);
  }
}

/**
 * Yields the record stream of a service in pieces, which may end in the middle of a record. With `skip`, it leaves out the keys
 * of which no running store has a replica, and reports them.
 */
export async function* readState(
  port: AdminPort,
  service: Service,
  skip?: (hole: HoleRow) => void,
): AsyncGenerator<Buffer> {
  const backoff = new Backoff();
  let body: InputOf<'POST /kv/state/read'>['body'] = { service, partial: skip !== undefined };
  for (let isLast = false; !isLast; ) {
    const page: StateRead = await call(port, 'POST /kv/state/read', { body });
    const { state, store, reader, after, piece, last, holes = [] } = page;
    if (reader > 0 || after !== '') body = { ...body, reader, after, store: store || undefined };
    if (state === 'later' && holes.length > 0)
      await backoff.wait(`no running store has had ${holeWords(holes[0]!)}`, HOLE_REMEDY);
    else if (state === 'later') await backoff.wait(unavailable(service));
    else {
      for (const hole of holes) skip?.(hole);
      backoff.reset();
      yield Buffer.from(piece, 'base64');
    }
    isLast = last;
  }
}

/** Returns the cluster's rules that differ from their defaults. */
export async function readRules(port: AdminPort): Promise<Record<string, number>> {
  const { rules } = await call(port, 'GET /kv/rules');
  const changed = rules.filter(({ value, initial }) => value !== initial);
  return Object.fromEntries(changed.map(({ name, value }) => [name, value]));
}

/** Returns how much data of a service the cluster holds, and how many records of `source` it has imported. */
export async function importStatus(
  port: AdminPort,
  service: ImportedService,
  source: number,
): Promise<StateImported> {
  for (const backoff = new Backoff(); ; ) {
    const found = await call(port, 'POST /kv/state/adopt', { body: { service, source } });
    if (found.state === 'taken') return found;
    await backoff.wait(unavailable(service));
  }
}

/** Streams the records of one service to a node for import. */
class Feed {
  readonly service: ImportedService;
  private readonly port: AdminPort;
  private readonly source: number;
  private readonly backoff = new Backoff();
  private readonly gathered = new ByteWriter(2 * PIECE_BYTES_MAX);
  private records = 0;
  private at = 0;
  private steps = 0;
  private store: number | undefined;

  constructor(port: AdminPort, service: ImportedService, source: number) {
    this.port = port;
    this.service = service;
    this.source = source;
  }

  /** Copies a record into the buffer, and sends the buffer when it is full. */
  async add(record: StateRecord): Promise<void> {
    this.records++;
    writeRecord(this.gathered, record);
    if (this.gathered.length >= PIECE_BYTES_MAX) await this.send();
  }

  private async send(): Promise<void> {
    const bytes = this.gathered.copy();
    this.gathered.reset();
    for (let from = 0; from < bytes.length; ) {
      const piece = bytes.subarray(from, from + PIECE_BYTES_MAX);
      const { taken } = await this.request({ at: this.at, piece: piece.toString('base64') });
      if (taken === this.at) await this.backoff.wait('the cluster has imported nothing');
      else from += piece.length;
      this.at = taken;
    }
  }

  private async request(given: { readonly at?: number; readonly piece?: string }): Promise<StateImported> {
    const { service, source, store } = this;
    const body = { service, source, store, ...given };
    const imported = await call(this.port, 'POST /kv/state/adopt', { body });
    if (imported.store > 0) this.store = imported.store;
    if (imported.steps > this.steps || imported.taken > this.at) this.backoff.reset();
    this.steps = Math.max(this.steps, imported.steps);
    return imported;
  }

  /** Sends the remaining records, and waits until the cluster has imported all of them. */
  async finish(): Promise<void> {
    await this.send();
    while ((await this.request({})).steps < this.records)
      await this.backoff.wait('the cluster has imported nothing');
  }
}

/** Reports something that the import has skipped. */
export type Remark = (remark: string) => void;

/**
 * Imports records into the cluster, and adds them to `counts`. Retained messages must come first, then sessions, then
 * the rest. Delayed messages and wills are imported in a second pass, because one that is due needs its receivers and its user.
 *
 * Queues and bridges are declared after their sessions have been imported. Each would otherwise open a new session, and the import
 * drops the messages of a session that exists but has not subscribed yet.
 */
export async function importRecords(
  port: AdminPort,
  source: number,
  read: () => Iterable<StateRecord> | AsyncIterable<StateRecord>,
  counts: Counts,
  remark: Remark,
): Promise<void> {
  const placements = await PlacementSnapshot.request(port);
  /** The current import stream of each store group. */
  const feeds = new Map<string, Feed>();
  const entries = new Entries(port, remark);
  const add = async (record: StateRecord) => {
    const service = record.kind === RECORD.RETAINED ? 'retained' : 'sessions';
    const group = placements.groupOf(record);
    let feed = feeds.get(group);
    if (feed?.service !== service) {
      await feed?.finish();
      feed = new Feed(ofGroup(port, group), service, placements.importIdOf(source));
      feeds.set(group, feed);
    }
    count(counts, record);
    await feed.add(record);
  };
  let hasDue = false;
  for await (const record of read()) {
    const { kind, body } = record;
    if (mayBeDue(record)) hasDue = true;
    else if (kind === RECORD.ENTRY) {
      counts.entries++;
      await entries.put(body);
    } else if (kind === FILE_RECORD.RULES) await setRules(port, readJson(body), remark);
    else if (kind < FILE_RECORD.HEAD) await add(record);
  }
  for (const feed of feeds.values()) await feed.finish();
  await entries.finish();
  if (hasDue) {
    if (counts.entries > 0) await sleep(RECORDS_SETTLE_MS);
    for await (const record of read()) if (mayBeDue(record)) await add(record);
    for (const feed of feeds.values()) await feed.finish();
  }
  await placements.confirm();
}

function mayBeDue(record: StateRecord): boolean {
  return record.kind === RECORD.DELAYED || isCleanWill(record);
}

export function count(counts: Counts, record: StateRecord): void {
  const { kind } = record;
  if (kind === RECORD.RETAINED) counts.retained++;
  else if (isCleanWill(record)) counts.wills = (counts.wills ?? 0) + 1;
  else if (kind === RECORD.SESSION) counts.sessions++;
  else if (kind === RECORD.ENTRY) counts.entries++;
  else if (kind === RECORD.DELAYED) counts.delayed = (counts.delayed ?? 0) + 1;
}

/** Imports map entries whose keys do not exist yet, several at a time. A standalone node takes only the records among them. */
class Entries {
  private readonly port: AdminPort;
  private readonly remark: Remark;
  private readonly records: RecordImport;
  private readonly underWay: Promise<void>[] = [];
  /** The records of queues and bridges, which wait for `finish`. A cluster has about a thousand at most. */
  private readonly connectors: ImportedRecord[] = [];
  /** True once the node has refused an entry, as it does without a cluster. Further entries are skipped. */
  private isRefused = false;

  constructor(port: AdminPort, remark: Remark) {
    this.port = port;
    this.remark = remark;
    this.records = new RecordImport(port);
  }

  async put(body: Uint8Array): Promise<void> {
    const { key, value: bytes } = readEntry(body);
    const value = Buffer.from(bytes).toString('base64');
    if (this.underWay.length >= ENTRIES_AT_ONCE) await Promise.all(this.underWay.splice(0));
    if ([QUEUE, BRIDGE].some(kind => key.startsWith(prefixOf(kind)))) this.connectors.push({ key, value });
    else if (key.startsWith(RECORD_PREFIX)) await this.records.add({ key, value });
    else if (!this.isRefused) this.underWay.push(this.putOne(key, value));
  }

  private async putOne(key: string, value: string): Promise<void> {
    const backoff = new Backoff();
    try {
      for (;;) {
        const body = { key, value, expected: 0 };
        const { outcome } = await call(this.port, 'POST /kv/map/put', { body });
        if (outcome === 'done') return;
        // The key may have existed already, or this put may have succeeded without a response.
        const found = await call(this.port, 'POST /kv/map/get', { body: { key } });
        if (found.outcome === 'found') return;
        await backoff.wait(`the map did not take ${JSON.stringify(key)}`);
      }
    } catch (error) {
      if (!(error instanceof ShoalError) || error.code !== 'SHOAL_ADMIN_REFUSED') throw error;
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

/** Restores rules, except for any that an operator has already changed in this cluster. */
async function setRules(port: AdminPort, wanted: Record<string, number>, remark: Remark): Promise<void> {
  const { rules } = await call(port, 'GET /kv/rules');
  const free = rules.filter(({ name, value, initial }) => value === initial && Object.hasOwn(wanted, name));
  if (free.length === 0) return;
  const set = Object.fromEntries(free.map(({ name }) => [name, wanted[name]!]));
  try {
    await call(port, 'POST /kv/rules', { body: { set } });
  } catch (error) {
    if (!(error instanceof ShoalError) || error.code !== 'SHOAL_ADMIN_REFUSED') throw error;
    remark(`the rules are left as they are: ${error.message}`);
  }
}

function unavailable(service: Service): string {
  const name = service === 'sessions' ? 'sessions' : service === 'retained' ? 'retained messages' : 'the map';
  return `some range of ${name} was not available`;
}
