import type { ByteWriter } from '../../base/bytes.js';
import { PHASE } from '../../contract/residence.js';
import { STATE, STATE_ASK, type TenantAsk, writeResidences, writeTenants } from '../../contract/state.js';
import { RESIDENCE_LEVEL } from '../../kv/replicated/books.js';
import type { StoreRanges } from './store-ranges.js';
import { PRESENT, StoredState } from './stored-state.js';

/** Tenants in one answer. */
const PAGE_MAX = 256;
/** Each command deletes a part of what a tenant has left; other tenants' commands wait for so many. */
const DELETIONS_AT_ONCE = 16;

/** Tells which tenants the store has, and has its ranges take the steps of a move (contract/state.ts). */
export function answerTenantAsk(ranges: StoreRanges, ask: TenantAsk, answer: ByteWriter): ByteWriter {
  const keeper = ranges.keeperOf(ask.service);
  const { residences, lane } = keeper;
  if (residences === undefined) return answer.u8(STATE.ELSEWHERE);
  if (ask.kind === STATE_ASK.TENANTS) {
    const tenants: string[] = [];
    for (const tenant of new StoredState(ranges.raft.engine, PRESENT).tenants(ask.service, ask.after))
      if (tenants.push(tenant) === PAGE_MAX) break;
    return writeTenants(answer, tenants);
  }
  const { descriptor, leaderStore } = lane.range!;
  const state = leaderStore === 0 ? STATE.LATER : descriptor!.level < RESIDENCE_LEVEL ? STATE.OLD : STATE.OK;
  if (ask.kind === STATE_ASK.RESIDENCES) {
    const page = residences.since(ask.since).slice(0, PAGE_MAX);
    return writeResidences(answer, { state, change: page.at(-1)?.change ?? 0, residences: page });
  }
  const { residence } = ask;
  if (state === STATE.OK && residences.isNext(residence) && !lane.isFull)
    for (let left = residence.phase === PHASE.GONE ? DELETIONS_AT_ONCE : 1; left > 0; left--)
      keeper.reside(residence);
  const found = residences.of(residence.tenant);
  return writeResidences(answer, { state, change: 0, residences: found === undefined ? [] : [found] });
}
