import { NO_BYTES } from '../base/bytes.js';
import { comparePlacement, PHASE, type Placement } from '../contract/placement.js';
import {
  type ImportStatus,
  encodeStateRequest,
  RecordReader,
  readImportStatus,
  readPlacements,
  readStatePage,
  STATE,
  STATE_REQUEST,
} from '../contract/state.js';
import { SERVICE } from '../kv/keys.js';
import { askStores, PIECE_BYTES_MAX, type Stores } from './state-routes.js';

/** A move does not go on now, for the reason that `message` gives to people. It may be taken up again. */
export class MoveStalled extends Error {}

export type Sleep = (ms: number) => Promise<void>;

const PAUSE_MS = 20;
/** In a row, without progress. */
const PAUSES_MAX = 250;
/** Sessions come last in each phase: their range tells where the tenant is. */
const SERVICES = [SERVICE.RETAINED, SERVICE.SESSIONS] as const;

/**
 * Moves the sessions and retained messages of a tenant from the stores of one group to those of another:
 *
 * | step | old group | new group | meanwhile |
 * | --- | --- | --- | --- |
 * | `begin` | LEAVING | | of rival orders the range of sessions takes the first |
 * | `finish` | LEAVING | COMING | nobody serves the tenant; its records are copied |
 * | | LEAVING | HERE | nodes find it at its new place; the old records are deleted |
 * | | GONE | HERE | |
 *
 * All that is known of a move is in those ranges, and they take each step once and in order (kv/coprocessor/placements.ts). So any node
 * may finish a move, several at once, and one that wakes up when the tenant has long gone on changes nothing.
 */
export class TenantMove {
  private readonly plan: Omit<Placement, 'phase'>;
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
   * False if an order to move it elsewhere came first.
   * @throws MoveStalled
   */
  async begin(): Promise<boolean> {
    const { found } = await this.reach(this.from, SERVICE.SESSIONS, PHASE.LEAVING);
    return found.move === this.plan.move && found.to === this.plan.to;
  }

  /**
   * Of a plan that the old group has as LEAVING.
   * @throws MoveStalled
   */
  async finish(): Promise<void> {
    const { from, to, plan } = this;
    for (const service of SERVICES) {
      const giver = await this.reach(from, service, PHASE.LEAVING);
      const taker = await this.reach(to, service, PHASE.COMING);
      if (comparePlacement(taker.found, { ...plan, phase: PHASE.COMING }) === 0)
        await this.copy(service, giver.store, taker.store);
    }
    for (const service of SERVICES) await this.reach(to, service, PHASE.HERE);
    for (const service of SERVICES) await this.reach(from, service, PHASE.GONE);
  }

  /** Asks until some store has come so far, or further. */
  private async reach(stores: Stores, service: number, phase: number) {
    const placement = { ...this.plan, phase };
    const ask = encodeStateRequest({ kind: STATE_REQUEST.PLACE, service, placement });
    for (this.pauses = 0; ; await this.pause()) {
      const asked = await askStores(stores, undefined, ask);
      if (asked.kind !== 'answer') continue;
      const [found] = readPlacements(asked.reader).placements;
      if (comparePlacement(found, placement) >= 0) return { store: asked.store, found: found! };
    }
  }

  private async copy(service: number, giver: number, taker: number): Promise<void> {
    const reader = new RecordReader();
    let records = 0;
    let at = 0;
    for await (const piece of this.read(service, giver)) {
      records += [...reader.take(piece)].length;
      for (let from = 0; from < piece.length; from += PIECE_BYTES_MAX) {
        const part = piece.subarray(from, from + PIECE_BYTES_MAX);
        await this.give(service, taker, at, part, ({ state }) => state === STATE.OK);
        at += part.length;
      }
    }
    await this.give(service, taker, at, NO_BYTES, ({ steps }) => steps >= records);
  }

  private async *read(service: number, store: number): AsyncGenerator<Uint8Array> {
    for (let reader = 0, isLast = false; !isLast; ) {
      const ask = encodeStateRequest({ kind: STATE_REQUEST.READ, service, reader, leaving: this.plan });
      const asked = await askStores(this.from, store, ask);
      const page = asked.kind === 'answer' ? readStatePage(asked.reader) : undefined;
      if (page === undefined || page.state === STATE.LOST) throw new MoveStalled(INTERRUPTED);
      ({ reader, isLast } = page);
      if (page.state === STATE.OK) yield Buffer.from(page.piece);
      else await this.pause();
    }
  }

  private async give(
    service: number,
    store: number,
    at: number,
    piece: Uint8Array,
    isDone: (answer: ImportStatus) => boolean,
  ): Promise<void> {
    const ask = encodeStateRequest({ kind: STATE_REQUEST.IMPORT, service, source: this.plan.source, at, piece });
    for (this.pauses = 0; ; await this.pause()) {
      const asked = await askStores(this.to, store, ask);
      const answer = asked.kind === 'answer' ? readImportStatus(asked.reader) : undefined;
      if (answer?.state !== STATE.OK && answer?.state !== STATE.LATER) throw new MoveStalled(INTERRUPTED);
      if (isDone(answer)) return;
    }
  }

  private pause(): Promise<void> {
    if (++this.pauses > PAUSES_MAX) throw new MoveStalled('its stores are busy, or have no majority');
    return this.sleep(PAUSE_MS);
  }
}

const INTERRUPTED = 'a store broke off the copy';
