import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import type { Closable } from '../../../common/base/scope.js';
import {
  type ImportRequest,
  type ImportStatus,
  type ReadRequest,
  readStateRequest,
  STATE,
  STATE_REQUEST,
  type TransferState,
  writeImportStatus,
  writeStatePage,
} from '../../../common/contract/state.js';
import { SERVICE } from '../../kv/keys.js';
import type { StoreRanges } from '../store.js';
import { StateExport } from './export.js';
import { StateImport } from './import.js';
import { pendingTenantRequest, respondToTenantRequest } from './tenants.js';

/** The most exports that one store runs at once. Each of them holds a snapshot of the engine. */
const EXPORTS_MAX = 4;
const IMPORTS_MAX = 4;
/** An export is closed if no page has been requested for this long. */
const IDLE_MS = 60_000;
/** A request waits this long for the ranges, and a second more at most. The main thread waits five seconds. */
const RESPONSE_MS = 2_000;
const NO_PROGRESS = { held: 0, steps: 0, taken: 0 };

type Reply = (response: Uint8Array) => void;

/** A request that waits for the replies of ranges. */
interface Deferred {
  readonly reply: Reply;
  readonly fallback: Uint8Array;
  readonly dueMs: number;
}

/** Serves the requests that export and import the cluster's data in pieces (contract/state.ts). */
export class TransferHandler implements Closable {
  private readonly ranges: StoreRanges;
  private readonly clock: MonotonicClock;
  private readonly nowMs: () => number;
  private readonly exports = new Map<number, StateExport>();
  private readonly deferred = new Set<Deferred>();
  private lastExportId: number;
  /** The most recently started imports. */
  private imports: StateImport[] = [];
  private readonly response = new ByteWriter(256 * 1024);

  /** `nowMs` returns the time that this node's threads use for timestamps. */
  constructor(ranges: StoreRanges, clock: MonotonicClock, nowMs: () => number) {
    this.ranges = ranges;
    this.clock = clock;
    this.nowMs = nowMs;
    // Export ids start at a random number, so a client of this thread's previous incarnation cannot continue another's
    // export.
    this.lastExportId = Math.floor(ranges.inbox.proposer.incarnation / 2);
  }

  /**
   * Handles a request, and may retain its bytes. The reply is valid only during the call of `reply`, and is empty for
   * an unknown request.
   */
  request(bytes: Uint8Array, reply: Reply): void {
    const { ranges, response } = this;
    const request = readStateRequest(new ByteReader(bytes));
    if (request === undefined) reply(NO_BYTES);
    else if (request.kind === STATE_REQUEST.READ) reply(this.read(request).view());
    else if (!ranges.survey.reaches(request.service))
      reply(writeImportStatus(response.reset(), { ...NO_PROGRESS, state: STATE.ELSEWHERE }).view());
    else if (request.kind !== STATE_REQUEST.IMPORT)
      respondToTenantRequest(ranges, request, this.defer(reply, pendingTenantRequest(request)));
    else if (request.piece.length > 0) reply(this.importPiece(request).view());
    else this.reportProgress(request, reply);
  }

  /** Returns a function that sends the reply. If that is not called in time, the request gets `fallback`. */
  private defer(reply: Reply, fallback: ByteWriter): (response: ByteWriter) => void {
    const deferred = { reply, fallback: fallback.view(), dueMs: this.clock.monotonicMs() + RESPONSE_MS };
    this.deferred.add(deferred);
    return response => {
      if (this.deferred.delete(deferred)) reply(response.view());
    };
  }

  private read(request: ReadRequest): ByteWriter {
    const { service, reader } = request;
    const refused = (state: TransferState) =>
      writeStatePage(this.response.reset(), { state, reader, isLast: false, piece: NO_BYTES });
    if (service !== SERVICE.SESSIONS && service !== SERVICE.RETAINED) return refused(STATE.ELSEWHERE);
    if (reader === 0 && this.exports.size >= EXPORTS_MAX) return refused(STATE.LATER);
    const stateExport = reader === 0 ? this.begin(request) : this.exports.get(reader);
    if (stateExport === undefined) return refused(STATE.LOST);
    stateExport.lastRequestMs = this.clock.monotonicMs();
    const page = stateExport.next();
    if (page.isLast || (page.state !== STATE.OK && page.state !== STATE.LATER)) this.end(stateExport);
    return writeStatePage(this.response.reset(), page);
  }

  private begin(request: ReadRequest): StateExport {
    const stateExport = new StateExport(++this.lastExportId, request, this.ranges, this.clock);
    this.exports.set(stateExport.id, stateExport);
    return stateExport;
  }

  private end(stateExport: StateExport): void {
    stateExport.close();
    this.exports.delete(stateExport.id);
  }

  private importOf(service: number, source: number): StateImport | undefined {
    return this.imports.find(one => one.source === source && one.service === service);
  }

  private importPiece({ service, source, at, piece }: ImportRequest): ByteWriter {
    const { ranges, response } = this;
    let stateImport = this.importOf(service, source);
    if (at === 0) {
      // A stream that restarts at offset 0 replaces the interrupted import from the same source.
      this.imports = this.imports.filter(one => one !== stateImport).slice(1 - IMPORTS_MAX);
      stateImport = new StateImport(service, source, ranges, this.nowMs);
      this.imports.push(stateImport);
    }
    const taken = stateImport?.take(at, piece) ?? { state: STATE.LOST };
    return writeImportStatus(response.reset(), { ...NO_PROGRESS, ...taken });
  }

  private reportProgress({ service, source, at }: ImportRequest, reply: Reply): void {
    const statusOf = (status: ImportStatus) => writeImportStatus(new ByteWriter(32), status);
    const respond = this.defer(reply, statusOf({ ...NO_PROGRESS, state: STATE.LATER }));
    const own = at > 0 ? this.importOf(service, source)?.skipped : undefined;
    this.ranges.survey.progress(service, { source, wantsMerged: own !== undefined }, progress => {
      if (progress === undefined) return;
      const { held, steps, merged } = progress;
      const skipped = own && { ...own, present: own.present + merged };
      respond(statusOf({ state: STATE.OK, held, steps, taken: 0, skipped }));
    });
  }

  /** Answers overdue requests, and closes the exports that their clients have abandoned. Call it at least each second. */
  expire(): void {
    if (this.exports.size + this.deferred.size === 0) return;
    const nowMs = this.clock.monotonicMs();
    for (const deferred of this.deferred)
      if (deferred.dueMs <= nowMs && this.deferred.delete(deferred)) deferred.reply(deferred.fallback);
    for (const stateExport of this.exports.values())
      if (stateExport.lastRequestMs < nowMs - IDLE_MS) this.end(stateExport);
  }

  close(): void {
    for (const stateExport of this.exports.values()) this.end(stateExport);
  }
}
