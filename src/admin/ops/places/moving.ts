import { NO_BYTES } from '../../../common/base/bytes.js';
import {
  comparePlacement,
  type MovePhase,
  PHASE,
  type Placement,
} from '../../../common/contract/placement.js';
import {
  encodeStateRequest,
  type ImportStatus,
  RecordReader,
  readImportStatus,
  readPlacements,
  STATE,
  STATE_REQUEST,
} from '../../../common/contract/state.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import { PIECE_BYTES_MAX } from '../backups/commands.js';
import {
  EXPORT_START,
  type ExportPosition,
  readExport,
  requestFromStores,
  type Stores,
} from '../storage/store-requests.js';

/** Thrown when a tenant's move cannot continue now. The message tells the operator why, and the move can be resumed. */
export class MoveStalled extends Error {}

export type Sleep = (ms: number) => Promise<void>;

const PAUSE_MS = 20;
/** A move stalls after this many consecutive pauses without progress. */
const PAUSES_MAX = 250;
/** A stalled copy must read all records again, so it waits longer. A store keeps an idle export for a minute. */
const COPY_PAUSES_MAX = 2_500;
/** Sessions come last in each phase, because nodes read a tenant's placement from the session range. */
const SERVICES = [SERVICE.RETAINED, SERVICE.SESSIONS] as const;

/**
 * Moves a tenant's sessions and retained messages from one store group to another:
 *
 * | step | old group | new group | meanwhile |
 * | --- | --- | --- | --- |
 * | `begin` | LEAVING | | The session range accepts the first of several competing orders. |
 * | `finish` | LEAVING | COMING | Nobody serves the tenant, and its records are copied. |
 * | | LEAVING | HERE | Nodes find the tenant in its new group, and the old records are deleted. |
 * | | GONE | HERE | |
 *
 * The ranges hold the whole state of a move, and apply each step once and in order (kv/coprocessor/placements.ts). Any
 * node can therefore finish a move, even concurrently with others, and a node that resumes an old move after a long
 * pause changes nothing.
 */
export class TenantMove {
  /** The size of the records that this attempt has passed to the new group. */
  copiedBytes = 0;
  readonly plan: Omit<Placement, 'phase'>;
  private readonly from: Stores;
  private readonly to: Stores;
  private readonly sleep: Sleep;
  private pauses = 0;

  constructor(plan: Omit<Placement, 'phase'>, from: Stores, to: Stores, sleep: Sleep) {
    this.plan = plan;
    this.from = from;
    this.to = to;
    this.sleep = sleep;
  }

  /**
   * Marks the tenant as LEAVING in the old group. Returns false if an order to move it elsewhere came first.
   *
   * @throws MoveStalled
   */
  async begin(): Promise<boolean> {
    const { found } = await this.reach(this.from, SERVICE.SESSIONS, PHASE.LEAVING);
    return found.move === this.plan.move && found.to === this.plan.to;
  }

  /**
   * Completes a move that the old group has already marked as LEAVING.
   *
   * @throws MoveStalled
   */
  async finish(): Promise<void> {
    const { from, to, plan } = this;
    for (const service of SERVICES) {
      await this.reach(from, service, PHASE.LEAVING);
      const targetSide = await this.reach(to, service, PHASE.COMING);
      if (comparePlacement(targetSide.found, { ...plan, phase: PHASE.COMING }) === 0)
        await this.copy(service, targetSide.store);
    }
    for (const service of SERVICES) await this.reach(to, service, PHASE.HERE);
    for (const service of SERVICES) await this.reach(from, service, PHASE.GONE);
  }

  /** Repeats the placement request until a store reports this phase or a later one. */
  private async reach(stores: Stores, service: number, phase: MovePhase) {
    const placement = { ...this.plan, phase };
    const request = encodeStateRequest({ kind: STATE_REQUEST.PLACE, service, placement });
    let heldBefore = Number.POSITIVE_INFINITY;
    for (this.pauses = 0; ; await this.pause(PAUSES_MAX)) {
      // The deletion of the old records goes on for as long as their number falls.
      if (phase === PHASE.GONE && this.pauses === PAUSES_MAX) {
        const held = await this.heldIn(stores, service);
        if (held < heldBefore) this.pauses = 0;
        heldBefore = held;
      }
      const requested = await requestFromStores(stores, undefined, request);
      if (requested.kind !== 'answer') continue;
      const [found] = readPlacements(requested.reader).placements;
      if (comparePlacement(found, placement) >= 0) return { store: requested.store, found: found! };
    }
  }

  /** Returns the number of a group's sessions or retained messages, or infinity if it does not answer. */
  private async heldIn(stores: Stores, service: number): Promise<number> {
    const requested = await requestFromStores(stores, undefined, this.importRequest(service, 0, NO_BYTES));
    const status = requested.kind === 'answer' ? readImportStatus(requested.reader) : undefined;
    return status?.state === STATE.OK ? status.held : Number.POSITIVE_INFINITY;
  }

  private importRequest(service: number, at: number, piece: Uint8Array): Uint8Array {
    return encodeStateRequest({ kind: STATE_REQUEST.IMPORT, service, source: this.plan.source, at, piece });
  }

  private async copy(service: number, targetSide: number): Promise<void> {
    const reader = new RecordReader();
    let records = 0;
    let at = 0;
    for await (const piece of this.read(service)) {
      records += [...reader.take(piece)].length;
      for (let from = 0; from < piece.length; from += PIECE_BYTES_MAX) {
        const part = piece.subarray(from, from + PIECE_BYTES_MAX);
        await this.importPiece(service, targetSide, at, part, ({ state }) => state === STATE.OK);
        at += part.length;
        this.copiedBytes += part.length;
      }
    }
    await this.importPiece(service, targetSide, at, NO_BYTES, ({ steps }) => steps >= records);
  }

  private async *read(service: number): AsyncGenerator<Uint8Array> {
    for (let position: ExportPosition | undefined = EXPORT_START; position !== undefined;) {
      const step = await readExport(this.from, { service, leaving: this.plan }, position);
      if (step.kind === 'refused') throw new MoveStalled(INTERRUPTED);
      position = step.next;
      if (step.kind === 'later') await this.pause(COPY_PAUSES_MAX);
      else {
        this.pauses = 0;
        yield Buffer.from(step.piece);
      }
    }
  }

  private async importPiece(
    service: number,
    store: number,
    at: number,
    piece: Uint8Array,
    isDone: (response: ImportStatus) => boolean,
  ): Promise<void> {
    const request = this.importRequest(service, at, piece);
    let steps = 0;
    for (this.pauses = 0; ; await this.pause(COPY_PAUSES_MAX)) {
      const requested = await requestFromStores(this.to, store, request);
      if (requested.kind === 'none' && requested.store === store) continue;
      const response = requested.kind === 'answer' ? readImportStatus(requested.reader) : undefined;
      if (response?.state !== STATE.OK && response?.state !== STATE.LATER) throw new MoveStalled(INTERRUPTED);
      if (isDone(response)) return;
      if (response.steps > steps) this.pauses = 0;
      steps = Math.max(steps, response.steps);
    }
  }

  private pause(pausesMax: number): Promise<void> {
    if (++this.pauses > pausesMax) throw new MoveStalled('its stores are busy, or have no majority');
    return this.sleep(PAUSE_MS);
  }
}

const INTERRUPTED = 'a store interrupted the copy';
