import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { type Placement, readPlacement, writePlacement } from '../../../common/contract/placement.js';
import { InboxKeys } from '../../inbox/format/keys.js';
import { READ } from '../../inbox/format/read-kinds.js';
import { InboxCoprocessor } from '../../inbox/inbox.js';
import { notesIn } from '../../inbox/state/publisher-dedup.js';
import type { KvReader } from '../../kv/engine/engine.js';
import { compareKeys, SERVICE, TENANT_SERVICES } from '../../kv/keys.js';
import { type Boundary, covers, onlyKey, wholeService } from '../../kv/kv.js';
import type { RangeDirectory } from '../../kv/propose/range-directory.js';
import type { RangeReads, ServedRead } from '../../kv/propose/range-reads.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { RetainCoprocessor } from '../../retain/retain.js';
import type { StoreRanges } from '../store.js';
import { Notes } from './notes.js';
import { behind, CURRENT_LAYOUT, StoredState } from './reader.js';

/** The most tenants, placements or notes in one response. */
const PAGE_MAX = 256;
/** With this byte behind a query, the status ends with `merged` instead of a placement. */
const WANTS_MERGED = 1;
const SESSIONS = wholeService(SERVICE.SESSIONS);

export interface StatusQuery {
  /** The keys whose ranges are asked. The default is the whole service. */
  readonly span?: Boundary;
  /** The import whose progress is wanted. */
  readonly source?: number;
  /** True if the status of a range of sessions must have `merged`. */
  readonly wantsMerged?: boolean;
  /** The tenant whose placement is wanted. An outdated placement does no harm, so local replicas need not catch up. */
  readonly tenant?: string;
}

export interface RangeStatus {
  /** The first key that this status covers. */
  readonly start: Uint8Array;
  readonly range: number;
  readonly appliedIndex: number;
  /** The number of sessions or retained messages, without the states of bridges. It is exact only if the query has a source. */
  readonly held: number;
  readonly steps: number;
  /** The number of the source's sessions that the range had already. */
  readonly merged: number;
  readonly placement: Placement | undefined;
}

export interface PlacementChanges {
  /** The number of the last change that is listed. */
  readonly change: number;
  readonly placements: readonly Placement[];
}

/** Receives a result, or undefined if some range has not answered in time. It may be called synchronously. */
type Done<T> = (result: T | undefined) => void;

/**
 * Asks all ranges of a service for the facts that a transfer needs, wherever their replicas are. Retained messages are
 * on every store, so their local replicas answer at once.
 */
export class Survey {
  private readonly ranges: StoreRanges;
  private readonly reads: RangeReads;
  private readonly engine: KvReader;

  constructor(ranges: StoreRanges) {
    const { reads, raft } = ranges;
    this.ranges = ranges;
    this.reads = reads;
    this.engine = raft.engine;
    reads.serve(READ.STATUS, read => this.serveStatus(read));
    reads.serve(READ.PLACEMENTS, ({ replica, body, respond }) =>
      respond(writeChanges(changesOf(replica, new ByteReader(body).u53()))),
    );
    reads.serve(READ.TENANTS, ({ span, respond }) => {
      const names = new ByteWriter(256);
      for (const tenant of this.tenantsIn(SERVICE.SESSIONS, span)) names.text(tenant);
      respond(names.view());
    });
    reads.serve(READ.NOTES, read => this.serveNotes(read));
  }

  /** Returns true if this store can reach all ranges of the service. */
  reaches(service: number): boolean {
    return TENANT_SERVICES.has(service) && this.directoryOf(service).ranges.length > 0;
  }

  /** Reports the status of each range, in key order. A range of sessions includes all that it has committed so far. */
  statuses(service: number, query: StatusQuery, done: Done<readonly RangeStatus[]>): void {
    const { span = SESSIONS, source = 0, tenant = '', wantsMerged = false } = query;
    const { isAllLocal, replicas } = this.directoryOf(service);
    if (service === SERVICE.RETAINED || (tenant !== '' && isAllLocal))
      return done(replicas.map(replica => this.statusOf(replica, source, tenant)));
    const found: RangeStatus[] = [];
    const body = new ByteWriter(64).u53(source).text(tenant);
    if (wantsMerged) body.u8(WANTS_MERGED);
    this.reads.requestEach(
      { kind: READ.STATUS, span, body: body.view() },
      response => found.push(readStatus(response.span.start, new ByteReader(response.body), wantsMerged)),
      missing =>
        done(
          missing.length > 0 ? undefined : found.sort((one, other) => compareKeys(one.start, other.start)),
        ),
    );
  }

  /**
   * Reports the number of items that the service stores, and how many steps of a source all ranges have applied. By
   * then all nodes know the subscriptions that these steps have brought, so no later message misses an imported session.
   */
  progress(
    service: number,
    query: StatusQuery,
    done: Done<Pick<RangeStatus, 'held' | 'steps' | 'merged'>>,
  ): void {
    this.statuses(service, query, statuses => {
      if (statuses === undefined) return done(undefined);
      const held = statuses.reduce((sum, status) => sum + status.held, 0);
      const steps = Math.min(...statuses.map(status => status.steps));
      const merged = statuses.reduce((sum, status) => sum + status.merged, 0);
      if (service === SERVICE.RETAINED || steps === 0) done({ held, steps, merged });
      else
        this.ranges.inbox.announceAll(SESSIONS, isDone => done(isDone ? { held, steps, merged } : undefined));
    });
  }

  private directoryOf(service: number): RangeDirectory {
    return this.ranges.serviceOf(service).proposer.directory;
  }

  private serveStatus({ replica, body, respond }: ServedRead): void {
    const query = new ByteReader(body);
    const source = query.u53();
    // The request is repeated, and is answered when the range has been counted.
    if (source !== 0 && !(replica.state!.coprocessor as InboxCoprocessor).tally.isExact) return;
    const status = this.statusOf(replica, source, query.text());
    respond(writeStatus(status, query.remaining > 0));
  }

  private statusOf(replica: Replica, source: number, tenant: string): RangeStatus {
    const coprocessor = coprocessorOf(replica);
    return {
      start: replica.heldBoundary!.start,
      range: replica.rangeId,
      appliedIndex: replica.appliedIndex,
      held:
        coprocessor instanceof InboxCoprocessor
          ? coprocessor.tally.total.sessions
          : coprocessor.messages - coprocessor.tenants.bridgeStates,
      steps: coprocessor.importProgress.stepsOf(source, this.engine),
      merged: coprocessor instanceof InboxCoprocessor ? coprocessor.importer.mergedOf(source) : 0,
      placement: coprocessor.placements.of(tenant),
    };
  }

  /** Reports some of the placements that changed after `since`. Any replica of the first range stands for all. */
  placements(service: number, since: number, done: Done<PlacementChanges>): void {
    const first = this.directoryOf(service).replicaAt(wholeService(service).start);
    if (first !== undefined) return done(changesOf(first, since));
    const body = new ByteWriter(8).u53(since).view();
    this.reads.request(
      { kind: READ.PLACEMENTS, span: onlyKey(SESSIONS.start), body, staleAfterMs: 0 },
      response => done(response && readChanges(new ByteReader(response.body))),
    );
  }

  /** Reports the next tenants after `after` that have stored entries. The list is empty only at the end. */
  tenants(service: number, after: string, done: Done<readonly string[]>): void {
    const { start, end } = wholeService(service);
    const span = { start: after === '' ? start : behind(start, after), end };
    if (this.directoryOf(service).isAllLocal) done(this.tenantsIn(service, span));
    else this.firstTenantsIn(span, done);
  }

  private firstTenantsIn(span: Boundary, done: Done<readonly string[]>): void {
    this.reads.request({ kind: READ.TENANTS, span }, response => {
      if (response === undefined) return done(undefined);
      const tenants: string[] = [];
      for (const names = new ByteReader(response.body); names.remaining > 0;) tenants.push(names.text());
      if (tenants.length > 0 || compareKeys(response.span.end, span.end) >= 0) done(tenants);
      else this.firstTenantsIn({ start: response.span.end, end: span.end }, done);
    });
  }

  private tenantsIn(service: number, span: Boundary): string[] {
    const tenants: string[] = [];
    for (const tenant of new StoredState(this.engine, CURRENT_LAYOUT, { span }).tenants(service))
      if (tenants.push(tenant) === PAGE_MAX) break;
    return tenants;
  }

  /** Collects the notes of a tenant that is frozen for its move. */
  notes(tenant: string, done: Done<Notes>): void {
    const notes = new Notes();
    const { start, end } = new InboxKeys().ofTenant(tenant);
    // Each page is of one range. A range that has absorbed its neighbour since the page before is read again.
    const read = (span: Boundary, from: Uint8Array, before?: Boundary) => {
      const body = new ByteWriter(128).text(tenant).raw(from).view();
      this.reads.request({ kind: READ.NOTES, span, body }, response => {
        if (response === undefined) return done(undefined);
        if (before !== undefined && !covers(before, response.span)) return read(span, NO_BYTES);
        const page = new ByteReader(Buffer.from(response.body));
        const next = page.blob();
        while (page.remaining > 0) notes.add([page.blob(), page.blob()]);
        if (next.length > 0) read(span, next, response.span);
        else if (compareKeys(response.span.end, end) < 0) read({ start: response.span.end, end }, NO_BYTES);
        else done(notes);
      });
    };
    read({ start, end }, NO_BYTES);
  }

  private serveNotes({ replica, body, respond }: ServedRead): void {
    const query = new ByteReader(body);
    const { notes, next } = notesIn(
      replica.rangeId,
      this.engine,
      query.text(),
      query.raw(query.remaining),
      PAGE_MAX,
    );
    const page = new ByteWriter(1024).blob(next ?? NO_BYTES);
    for (const [name, value] of notes) page.blob(name).blob(value);
    respond(page.view());
  }
}

function coprocessorOf({ state }: Replica): InboxCoprocessor | RetainCoprocessor {
  return state!.coprocessor as InboxCoprocessor | RetainCoprocessor;
}

function writeStatus(
  { range, appliedIndex, held, steps, merged, placement }: RangeStatus,
  wantsMerged: boolean,
): Uint8Array {
  const writer = new ByteWriter(64).u53(range).u53(appliedIndex).u53(held).u53(steps);
  if (wantsMerged) return writer.u53(merged).view();
  return (placement === undefined ? writer : writePlacement(writer, placement)).view();
}

function readStatus(start: Uint8Array, reader: ByteReader, wantsMerged: boolean): RangeStatus {
  const figures = {
    range: reader.u53(),
    appliedIndex: reader.u53(),
    held: reader.u53(),
    steps: reader.u53(),
  };
  const merged = wantsMerged && reader.remaining > 0 ? reader.u53() : 0;
  return { start, ...figures, merged, placement: reader.remaining > 0 ? readPlacement(reader) : undefined };
}

function changesOf(replica: Replica, since: number): PlacementChanges {
  const placements = coprocessorOf(replica).placements.since(since).slice(0, PAGE_MAX);
  return { change: placements.at(-1)?.change ?? 0, placements };
}

function writeChanges({ change, placements }: PlacementChanges): Uint8Array {
  const writer = new ByteWriter(256).u53(change);
  for (const placement of placements) writePlacement(writer, placement);
  return writer.view();
}

function readChanges(reader: ByteReader): PlacementChanges {
  const change = reader.u53();
  const placements: Placement[] = [];
  while (reader.remaining > 0) placements.push(readPlacement(reader));
  return { change, placements };
}
