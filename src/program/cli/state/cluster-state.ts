import { setTimeout as sleep } from 'node:timers/promises';
import type { InputOf } from '../../../admin/api/calls.js';
import { type AdminPort, call, callWithBytes } from '../../../admin/api/io/client.js';
import { RAW_BYTES_MAX, type StateImported } from '../../../admin/ops/backups/commands.js';
import { holeWords } from '../../../admin/ops/storage/holes.js';
import type { HoleRow } from '../../../admin/ops/storage/ranges.js';
import { ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import {
  RECORD,
  RECORD_START_BYTES,
  type SkippedRecords,
  type StateRecord,
  writeRecord,
} from '../../../common/contract/state.js';
import { isCleanWill } from '../../../storage/store/transfer/clean-wills.js';
import { ofGroup } from '../node-requests.js';
import { isRefusal } from '../report.js';
import { Backoff } from './backoff.js';
import { type Counts, FILE_RECORD, readJson } from './backup-file.js';
import { count, noCounts, type RecordStream } from './contents.js';
import { EntryImport, type Remark } from './entry-import.js';
import { PieceSize } from './piece-size.js';
import { PlacementSnapshot } from './placement-snapshot.js';
import { countTransferred, ResponseBuffer } from './transfer-memory.js';

/** Reads the cluster's stored state through any node, and imports state through any node. */

export type Service = ImportedService | 'map';
type ImportedService = 'retained' | 'sessions';

const HOLE_REMEDY = 'Start the nodes that have them, or add --partial to save all other data.';
/** Imported users and rules are in effect on all nodes after this time. */
const RECORDS_SETTLE_MS = 2_000;
/** A store takes a piece in one turn, so many small records make a smaller piece. */
const PIECE_RECORDS_MAX = 1000;

/**
 * Yields the record stream of a service in pieces, which may end in the middle of a record, and are valid until the next.
 * With `skip`, it leaves out the keys of which no running store has a replica, and reports them.
 */
export async function* readState(
  port: AdminPort,
  service: Service,
  skip?: (hole: HoleRow) => void,
): AsyncGenerator<Buffer> {
  const backoff = new Backoff();
  let body: InputOf<'POST /kv/state/read'>['body'] = { service, partial: skip !== undefined };
  const size = new PieceSize(RAW_BYTES_MAX);
  const buffers = [new ResponseBuffer(), new ResponseBuffer()];
  const request = () => {
    const input = { body: { ...body, rawBytes: size.bytes } };
    return size.adaptTo(callWithBytes(port, 'POST /kv/state/read', input, { into: buffers.reverse()[0]! }));
  };
  let ahead: ReturnType<typeof request> | undefined;
  for (let isLast = false; !isLast;) {
    const [page, raw] = await (ahead ?? request());
    const { state, store, reader, after, piece, last, holes = [] } = page;
    if (reader > 0 || after !== '') body = { ...body, reader, after, store: store || undefined };
    // The node reads the next piece while the caller works on this one. A failure is thrown when it is awaited.
    ahead = state === 'page' && !last ? request() : undefined;
    ahead?.catch(() => undefined);
    if (state === 'later' && holes.length > 0)
      await backoff.wait(`no running store has had ${holeWords(holes[0]!)}`, HOLE_REMEDY);
    else if (state === 'later') await backoff.wait(unavailable(service));
    else {
      for (const hole of holes) skip?.(hole);
      backoff.reset();
      yield piece === '' ? raw : Buffer.from(piece, 'base64');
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
  for (const backoff = new Backoff(); ;) {
    const found = await call(port, 'POST /kv/state/adopt', { body: { service, source } });
    if (found.state === 'taken') return found;
    await backoff.wait(unavailable(service));
  }
}

/** Streams the records of one service to a node for import. */
export class Feed {
  readonly service: ImportedService;
  /** The records that the cluster has not taken. */
  skipped: SkippedRecords = { expired: 0, present: 0 };
  private readonly port: AdminPort;
  private readonly source: number;
  private readonly backoff = new Backoff();
  /** One buffer is filled while the other is being sent. */
  private gathered = new ByteWriter();
  private sent = new ByteWriter();
  private sending: Promise<void> | undefined;
  private readonly size = new PieceSize();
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
    // A piece of whole records saves the store a copy.
    if (this.gathered.length + RECORD_START_BYTES + record.body.length > this.size.bytes)
      await this.beginSending();
    writeRecord(this.gathered, record);
    if (++this.records % PIECE_RECORDS_MAX === 0) await this.beginSending();
  }

  /** Resolves when the previous buffer has been sent. */
  private async beginSending(): Promise<void> {
    await this.sending;
    [this.sent, this.gathered] = [this.gathered, this.sent.reset()];
    this.sending = this.send(this.sent.view());
    // Its failure is thrown when it is awaited.
    this.sending.catch(() => undefined);
  }

  private async send(bytes: Buffer): Promise<void> {
    const { size } = this;
    for (let from = 0; from < bytes.length;) {
      const piece = bytes.subarray(from, from + size.bytes);
      const { taken } = await size.adaptTo(this.request(piece));
      if (taken === this.at) await this.backoff.wait('the cluster has imported nothing');
      else from += piece.length;
      this.at = taken;
    }
  }

  private async request(piece: Buffer): Promise<StateImported> {
    const { port, service, source, store, at } = this;
    const body = { service, source, store, at, piece: '' };
    const [imported] = await callWithBytes(port, 'POST /kv/state/adopt', { body }, { bytes: piece });
    countTransferred(piece.length);
    if (imported.store > 0) this.store = imported.store;
    if (imported.steps > this.steps || imported.taken > this.at) this.backoff.reset();
    this.steps = Math.max(this.steps, imported.steps);
    this.skipped = imported.skipped ?? this.skipped;
    this.size.bytesMax = imported.rawBytesMax ?? this.size.bytesMax;
    return imported;
  }

  /** Sends the remaining records, and waits until the cluster has imported all of them. */
  async finish(): Promise<void> {
    await this.beginSending();
    await this.sending;
    while ((await this.request(NO_BYTES)).steps < this.records)
      await this.backoff.wait('the cluster has imported nothing');
  }
}

export interface ImportOutcome {
  readonly expired: Counts;
  /** The records for which the cluster has kept its own. */
  readonly present: Counts;
}

/**
 * Imports records into the cluster, and adds those that it takes to `counts`. Retained messages must come first, then sessions,
 * then the rest. Delayed messages and the wills of clean sessions are imported in a second pass, because one that is due needs
 * its receivers and its user.
 *
 * Queues and bridges are declared after their sessions have been imported. Each would otherwise open a new session, and the import
 * drops the messages of a session that exists but has not subscribed yet.
 */
export async function importRecords(
  port: AdminPort,
  source: number,
  read: () => RecordStream,
  counts: Counts,
  remark: Remark,
): Promise<ImportOutcome> {
  const placements = await PlacementSnapshot.request(port);
  /** The current import stream of each store group. */
  const feeds = new Map<string, Feed>();
  const allFeeds: Feed[] = [];
  const entries = new EntryImport(port, readState(port, 'map'), remark);
  const add = async (record: StateRecord) => {
    const service = record.kind === RECORD.RETAINED ? 'retained' : 'sessions';
    const group = placements.groupOf(record);
    let feed = feeds.get(group);
    if (feed?.service !== service) {
      await feed?.finish();
      feed = new Feed(ofGroup(port, group), service, placements.importIdOf(source));
      feeds.set(group, feed);
      allFeeds.push(feed);
    }
    count(counts, record);
    await feed.add(record);
  };
  let hasDue = false;
  for await (const record of read()) {
    const { kind, body } = record;
    if (mayBeDue(record)) hasDue = true;
    else if (kind === RECORD.ENTRY) await entries.put(body);
    else if (kind === FILE_RECORD.RULES) await setRules(port, readJson(body), remark);
    else if (kind < FILE_RECORD.HEAD) await add(record);
  }
  for (const feed of feeds.values()) await feed.finish();
  await entries.finish();
  if (hasDue) {
    if (entries.taken > 0) await sleep(RECORDS_SETTLE_MS);
    for await (const record of read()) if (mayBeDue(record)) await add(record);
    for (const feed of feeds.values()) await feed.finish();
  }
  await placements.confirm();
  return settleCounts(counts, allFeeds, entries);
}

function mayBeDue(record: StateRecord): boolean {
  return record.kind === RECORD.DELAYED || isCleanWill(record);
}

/** Reduces the counts of the records that were sent to those that were taken. */
function settleCounts(counts: Counts, feeds: readonly Feed[], entries: EntryImport): ImportOutcome {
  const [expired, present] = [noCounts(), noCounts()];
  for (const { service, skipped } of feeds) {
    expired[service] += skipped.expired;
    present[service] += skipped.present;
    counts[service] -= skipped.expired + skipped.present;
  }
  counts.entries += entries.taken;
  present.entries = entries.present;
  return { expired, present };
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
    if (!isRefusal(error)) throw error;
    remark(`the rules are left as they are: ${error.message}`);
  }
}

function unavailable(service: Service): string {
  const name = service === 'sessions' ? 'sessions' : service === 'retained' ? 'retained messages' : 'the map';
  return `some range of ${name} was not available`;
}
