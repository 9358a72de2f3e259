import { ByteReader, ByteWriter, NO_BYTES } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import {
  type ImportRequest,
  type ReadRequest,
  readStateRequest,
  STATE,
  STATE_REQUEST,
  writeImportStatus,
  writeStatePage,
} from '../../contract/state.js';
import type { StoreRanges } from '../store.js';
import { StateExport } from './export.js';
import { importStatusOf, StateImport } from './import.js';
import { answerTenantRequest } from './tenants.js';

/** The most exports that one store runs at once. Each of them holds a snapshot of the engine. */
const EXPORTS_MAX = 4;
const IMPORTS_MAX = 4;
/** An export is closed if no page has been requested for this long. */
const IDLE_MS = 60_000;

/**
 * Serves the requests that export and import the cluster's data in pieces (contract/state.ts). It always answers at
 * once.
 */
export class TransferHandler implements Closable {
  private readonly ranges: StoreRanges;
  private readonly clock: Pick<Clock, 'monotonicMs'>;
  private readonly nowMs: () => number;
  private readonly exports = new Map<number, StateExport>();
  private lastExportId: number;
  /** The most recently started imports. */
  private imports: StateImport[] = [];
  private readonly answer = new ByteWriter(256 * 1024);

  /** `nowMs` returns the time that this node's threads use for timestamps. */
  constructor(ranges: StoreRanges, clock: Pick<Clock, 'monotonicMs'>, nowMs: () => number) {
    this.ranges = ranges;
    this.clock = clock;
    this.nowMs = nowMs;
    // Export ids start at a random number, so a client of this thread's previous incarnation cannot continue another's
    // export.
    this.lastExportId = Math.floor(ranges.inbox.proposer.incarnation / 2);
  }

  /**
   * Handles a request, and may retain its bytes. The answer is valid until the next call, and is empty for an unknown
   * request.
   */
  ask(bytes: Uint8Array): Uint8Array {
    const ask = readStateRequest(new ByteReader(bytes));
    if (ask === undefined) return NO_BYTES;
    if (ask.kind === STATE_REQUEST.READ) return this.read(ask).view();
    if (ask.kind === STATE_REQUEST.IMPORT) return this.importPiece(ask).view();
    return answerTenantRequest(this.ranges, ask, this.answer.reset()).view();
  }

  private read(ask: ReadRequest): ByteWriter {
    const { service, reader } = ask;
    const refused = (state: number) =>
      writeStatePage(this.answer.reset(), { state, reader, isLast: false, piece: NO_BYTES });
    if (!this.ranges.has(service)) return refused(STATE.ELSEWHERE);
    if (reader === 0 && this.exports.size >= EXPORTS_MAX) return refused(STATE.LATER);
    const stateExport = reader === 0 ? this.begin(ask) : this.exports.get(reader);
    if (stateExport === undefined) return refused(STATE.LOST);
    stateExport.lastRequestMs = this.clock.monotonicMs();
    const page = stateExport.next();
    if (page.isLast || page.state === STATE.LOST) this.end(stateExport);
    return writeStatePage(this.answer.reset(), page);
  }

  private begin(ask: ReadRequest): StateExport {
    const stateExport = new StateExport(++this.lastExportId, ask, this.ranges, this.clock);
    this.exports.set(stateExport.id, stateExport);
    return stateExport;
  }

  private end(stateExport: StateExport): void {
    stateExport.close();
    this.exports.delete(stateExport.id);
  }

  private importPiece({ service, source, at, piece }: ImportRequest): ByteWriter {
    const { ranges, answer } = this;
    const status = { ...importStatusOf(ranges, service, source), state: STATE.OK, taken: 0 };
    if (!ranges.has(service)) return writeImportStatus(answer.reset(), { ...status, state: STATE.ELSEWHERE });
    if (piece.length === 0) return writeImportStatus(answer.reset(), status);
    let stateImport = this.imports.find(one => one.source === source && one.service === service);
    if (at === 0) {
      // A stream that restarts at offset 0 replaces the interrupted import from the same source.
      this.imports = this.imports.filter(one => one !== stateImport).slice(1 - IMPORTS_MAX);
      stateImport = new StateImport(service, source, ranges, this.nowMs);
      this.imports.push(stateImport);
    }
    if (stateImport === undefined) return writeImportStatus(answer.reset(), { ...status, state: STATE.LOST });
    return writeImportStatus(answer.reset(), stateImport.take(at, piece));
  }

  /** Closes the exports that their clients have abandoned. Call it several times a second. */
  closeIdle(): void {
    if (this.exports.size === 0) return;
    const sinceMs = this.clock.monotonicMs() - IDLE_MS;
    for (const stateExport of this.exports.values())
      if (stateExport.lastRequestMs < sinceMs) this.end(stateExport);
  }

  close(): void {
    for (const stateExport of this.exports.values()) this.end(stateExport);
  }
}
