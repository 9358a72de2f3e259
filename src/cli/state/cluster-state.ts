import { setTimeout as sleep } from 'node:timers/promises';
import { type AdminPort, askAdmin } from '../../admin/io/client.js';
import type { MapFound, MapOutcome } from '../../admin/map-routes.js';
import type { RulesReport } from '../../admin/ranges-routes.js';
import { PIECE_BYTES_MAX, type StateAdopted, type StateRead } from '../../admin/state-routes.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { ShoalError } from '../../base/errors.js';
import { RECORD, type StateRecord, writeRecord } from '../../contract/state.js';
import { ofGroup } from '../asking.js';
import { type Counts, FILE_RECORD, readJson } from './backup-file.js';
import { Whereabouts } from './whereabouts.js';

/** What the cluster keeps, as the commands read it from any node and bring it to one. */

export type Service = 'retained' | 'sessions' | 'map';

const PAUSE_MS = 10;
const PAUSE_MS_MAX = 250;
/** Without any progress. A cluster that begins takes some ten seconds to make its ranges. */
const PATIENCE_MS = 60_000;
const ENTRIES_AT_ONCE = 16;

/** Waits a little longer each time, and not for ever. */
class Patience {
  private pauseMs = PAUSE_MS;
  private sinceMs = performance.now();

  rewarded(): void {
    this.pauseMs = PAUSE_MS;
    this.sinceMs = performance.now();
  }

  async wait(what: string): Promise<void> {
    if (performance.now() - this.sinceMs > PATIENCE_MS)
      throw new ShoalError('SHOAL_ADMIN_REFUSED', `${what} for ${PATIENCE_MS / 1000} s`, {
        remedy:
          '"shoalmq cluster doctor" says what is wrong; then run the command again, it goes on where it was.',
      });
    await sleep(this.pauseMs);
    this.pauseMs = Math.min(this.pauseMs * 2, PAUSE_MS_MAX);
  }
}

/** The records of a service in pieces, cut anywhere. */
export async function* readState(port: AdminPort, service: Service): AsyncGenerator<Buffer> {
  const patience = new Patience();
  let asked: object = { service };
  for (let isLast = false; !isLast; ) {
    const page = await askAdmin<StateRead>(port, 'POST', '/kv/state/read', asked);
    const { state, store, reader, after, piece, last } = page;
    if (reader > 0 || after !== '') asked = { service, reader, after, ...(store > 0 ? { store } : {}) };
    if (state === 'later') await patience.wait(`no store had all ${nameOf(service)}`);
    else {
      patience.rewarded();
      yield Buffer.from(piece, 'base64');
    }
    isLast = last;
  }
}

/** What operators have changed of the cluster's rules. */
export async function readRules(port: AdminPort): Promise<Record<string, number>> {
  const { rules } = await askAdmin<RulesReport>(port, 'GET', '/kv/rules');
  const changed = rules.filter(({ value, initial }) => value !== initial);
  return Object.fromEntries(changed.map(({ name, value }) => [name, value]));
}

/** What the cluster has of a service, and of what `source` brought. */
export async function standing(port: AdminPort, service: Service, source: number): Promise<StateAdopted> {
  for (const patience = new Patience(); ; ) {
    const found = await askAdmin<StateAdopted>(port, 'POST', '/kv/state/adopt', { service, source });
    if (found.state === 'taken') return found;
    await patience.wait(`no store had all ${nameOf(service)}`);
  }
}

/** Brings the records of one service to a node. */
class Feed {
  readonly service: Service;
  private readonly port: AdminPort;
  private readonly source: number;
  private readonly patience = new Patience();
  private readonly gathered = new ByteWriter(2 * PIECE_BYTES_MAX);
  private records = 0;
  private at = 0;
  private steps = 0;
  private store: number | undefined;

  constructor(port: AdminPort, service: Service, source: number) {
    this.port = port;
    this.service = service;
    this.source = source;
  }

  /** The record is copied. */
  async give(record: StateRecord): Promise<void> {
    this.records++;
    writeRecord(this.gathered, record);
    if (this.gathered.length >= PIECE_BYTES_MAX) await this.send();
  }

  private async send(): Promise<void> {
    const bytes = this.gathered.copy();
    this.gathered.reset();
    for (let from = 0; from < bytes.length; ) {
      const piece = bytes.subarray(from, from + PIECE_BYTES_MAX);
      const { taken } = await this.ask({ at: this.at, piece: piece.toString('base64') });
      if (taken === this.at) await this.patience.wait('the cluster has taken in nothing');
      else from += piece.length;
      this.at = taken;
    }
  }

  private async ask(given: object): Promise<StateAdopted> {
    const { service, source, store } = this;
    const asked = { service, source, ...given, ...(store === undefined ? {} : { store }) };
    const adopted = await askAdmin<StateAdopted>(this.port, 'POST', '/kv/state/adopt', asked);
    if (adopted.store > 0) this.store = adopted.store;
    if (adopted.steps > this.steps || adopted.taken > this.at) this.patience.rewarded();
    this.steps = adopted.steps;
    return adopted;
  }

  /** All of it is the cluster's. */
  async finish(): Promise<void> {
    await this.send();
    while ((await this.ask({})).steps < this.records)
      await this.patience.wait('the cluster has taken in nothing');
  }
}

/** What was left out, in words. */
export type Remark = (remark: string) => void;

/** Brings records to the cluster; `counts` rises with them. Retained messages come first, then sessions, then the rest. */
export async function importRecords(
  port: AdminPort,
  source: number,
  records: Iterable<StateRecord> | AsyncIterable<StateRecord>,
  counts: Counts,
  remark: Remark,
): Promise<void> {
  const whereabouts = await Whereabouts.ask(port);
  /** By group. */
  const feeds = new Map<string, Feed>();
  const entries = new Entries(port, remark);
  for await (const record of records) {
    const { kind, body } = record;
    if (kind === RECORD.ENTRY) {
      counts.entries++;
      await entries.put(body);
    } else if (kind === FILE_RECORD.RULES) await setRules(port, readJson(body), remark);
    else if (kind < FILE_RECORD.HEAD) {
      const service = kind === RECORD.RETAINED ? 'retained' : 'sessions';
      const group = whereabouts.groupOf(record);
      let feed = feeds.get(group);
      if (feed?.service !== service) {
        await feed?.finish();
        feed = new Feed(ofGroup(port, group), service, whereabouts.shareOf(source));
        feeds.set(group, feed);
      }
      count(counts, kind);
      await feed.give(record);
    }
  }
  for (const feed of feeds.values()) await feed.finish();
  await entries.finish();
  await whereabouts.confirm();
}

export function count(counts: Counts, kind: number): void {
  if (kind === RECORD.RETAINED) counts.retained++;
  else if (kind === RECORD.SESSION) counts.sessions++;
  else if (kind === RECORD.ENTRY) counts.entries++;
}

/** Puts entries into the map that are not there yet, some at a time. */
class Entries {
  private readonly port: AdminPort;
  private readonly remark: Remark;
  private readonly underWay: Promise<void>[] = [];
  /** There is no map. */
  private isVain = false;

  constructor(port: AdminPort, remark: Remark) {
    this.port = port;
    this.remark = remark;
  }

  async put(body: Uint8Array): Promise<void> {
    if (this.isVain) return;
    const reader = new ByteReader(body);
    const key = reader.text();
    const value = Buffer.from(reader.blob()).toString('base64');
    if (this.underWay.length >= ENTRIES_AT_ONCE) await this.finish();
    this.underWay.push(this.putOne(key, value));
  }

  private async putOne(key: string, value: string): Promise<void> {
    const patience = new Patience();
    try {
      for (;;) {
        const put = { key, value, expected: 0 };
        const { outcome } = await askAdmin<MapOutcome>(this.port, 'POST', '/kv/map/put', put);
        if (outcome === 'done') return;
        // Somebody has it already, or it was this.
        const found = await askAdmin<MapFound>(this.port, 'POST', '/kv/map/get', { key });
        if (found.outcome === 'found') return;
        await patience.wait(`the map did not take ${JSON.stringify(key)}`);
      }
    } catch (error) {
      if (!(error instanceof ShoalError) || error.code !== 'SHOAL_ADMIN_REFUSED') throw error;
      if (!this.isVain) this.remark(`entries of the map are left out: ${error.message}`);
      this.isVain = true;
    }
  }

  async finish(): Promise<void> {
    await Promise.all(this.underWay.splice(0));
  }
}

/** Those that nobody has changed here. */
async function setRules(port: AdminPort, wanted: Record<string, number>, remark: Remark): Promise<void> {
  const { rules } = await askAdmin<RulesReport>(port, 'GET', '/kv/rules');
  const free = rules.filter(({ name, value, initial }) => value === initial && Object.hasOwn(wanted, name));
  if (free.length === 0) return;
  const set = Object.fromEntries(free.map(({ name }) => [name, wanted[name]!]));
  try {
    await askAdmin(port, 'POST', '/kv/rules', { set });
  } catch (error) {
    if (!(error instanceof ShoalError) || error.code !== 'SHOAL_ADMIN_REFUSED') throw error;
    remark(`the rules are left as they are: ${error.message}`);
  }
}

function nameOf(service: Service): string {
  return service === 'sessions' ? 'sessions' : service === 'retained' ? 'retained messages' : 'of the map';
}
