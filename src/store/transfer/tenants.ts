import type { ByteWriter } from '../../base/bytes.js';
import { comparePlacement, PHASE, type Placement } from '../../contract/placement.js';
import { STATE, STATE_ASK, type TenantAsk, writePlacements, writeTenants } from '../../contract/state.js';
import type { Placements } from '../../kv/coprocessor/placements.js';
import { PLACEMENT_VERSION } from '../../kv/replicated/records.js';
import type { StoreRanges } from '../store.js';
import { CURRENT_LAYOUT, StoredState } from './reader.js';

/** Tenants in one answer. */
const PAGE_MAX = 256;
/** Each command deletes a part of what a tenant has left; other tenants' commands wait for so many. */
const DELETIONS_AT_ONCE = 16;

/** Tells which tenants the store has, and has its ranges take the steps of a move (contract/state.ts). */
export function answerTenantAsk(ranges: StoreRanges, ask: TenantAsk, answer: ByteWriter): ByteWriter {
  const keeper = ranges.serviceOf(ask.service);
  const { placements, proposer } = keeper;
  if (placements === undefined) return answer.u8(STATE.ELSEWHERE);
  if (ask.kind === STATE_REQUEST.TENANTS) {
    const tenants: string[] = [];
    for (const tenant of new StoredState(ranges.raft.engine, CURRENT_LAYOUT).tenants(ask.service, ask.after))
      if (tenants.push(tenant) === PAGE_MAX) break;
    return writeTenants(answer, tenants);
  }
  const state = !proposer.isLed ? STATE.LATER : proposer.level < PLACEMENT_VERSION ? STATE.OLD : STATE.OK;
  if (ask.kind === STATE_REQUEST.PLACEMENTS) {
    const page = placements.since(ask.since).slice(0, PAGE_MAX);
    return writePlacements(answer, { state, change: page.at(-1)?.change ?? 0, placements: page });
  }
  const all = proposer.coprocessors.map(range => range.placements);
  if (state === STATE.OK && !proposer.isFull) {
    const { step, takers } = nextStep(all, ask.placement);
    for (const taker of takers)
      for (let left = step.phase === PHASE.GONE ? DELETIONS_AT_ONCE : 1; left > 0; left--)
        keeper.reside(step, proposer.ranges[all.indexOf(taker)]!.heldBoundary!.start);
  }
  const found = all.flatMap(one => one.of(ask.placement.tenant) ?? []).sort(comparePlacement);
  return writePlacements(answer, {
    state,
    change: 0,
    placements: found.length < all.length ? [] : found.slice(0, 1),
  });
}

/**
 * The first range speaks for all, so it takes a step when the others have. But it decides between rival orders to leave, and
 * then the others follow it.
 */
function nextStep(all: readonly Placements[], wanted: Placement) {
  const [first, ...others] = all;
  const taking = (step: Placement) => others.filter(other => other.isNext(step));
  const taken = first!.of(wanted.tenant);
  if (taken !== undefined && taking(taken).length > 0) return { step: taken, takers: taking(taken) };
  if (!first!.isNext(wanted)) return { step: wanted, takers: [] };
  const before = wanted.phase === PHASE.LEAVING ? [] : taking(wanted);
  return { step: wanted, takers: before.length > 0 ? before : [first!] };
}
