import type { ByteWriter } from '../../base/bytes.js';
import { comparePlacement, PHASE, type Placement } from '../../contract/placement.js';
import {
  STATE,
  STATE_REQUEST,
  type TenantRequest,
  writePlacements,
  writeTenants,
} from '../../contract/state.js';
import type { Placements } from '../../kv/coprocessor/placements.js';
import { PLACEMENT_VERSION } from '../../kv/replicated/records.js';
import type { StoreRanges } from '../store.js';
import { CURRENT_LAYOUT, StoredState } from './reader.js';

/** The most tenants or placements in one answer. */
const PAGE_MAX = 256;
/**
 * One request proposes this many commands that each delete a part of a moved tenant. Other tenants' commands wait
 * behind them.
 */
const DELETIONS_AT_ONCE = 16;

/** Lists the store's tenants or placements, or proposes the next step of a tenant's move (contract/state.ts). */
export function answerTenantRequest(
  ranges: StoreRanges,
  request: TenantRequest,
  answer: ByteWriter,
): ByteWriter {
  const service = ranges.serviceOf(request.service);
  const { placements, proposer } = service;
  if (placements === undefined) return answer.u8(STATE.ELSEWHERE);
  if (request.kind === STATE_REQUEST.TENANTS) {
    const tenants: string[] = [];
    for (const tenant of new StoredState(ranges.raft.engine, CURRENT_LAYOUT).tenants(
      request.service,
      request.after,
    ))
      if (tenants.push(tenant) === PAGE_MAX) break;
    return writeTenants(answer, tenants);
  }
  const state = !proposer.hasLeaders
    ? STATE.LATER
    : proposer.version < PLACEMENT_VERSION
      ? STATE.OLD
      : STATE.OK;
  if (request.kind === STATE_REQUEST.PLACEMENTS) {
    const page = placements.since(request.since).slice(0, PAGE_MAX);
    return writePlacements(answer, { state, change: page.at(-1)?.change ?? 0, placements: page });
  }
  const all = proposer.coprocessors.map(range => range.placements);
  if (state === STATE.OK && !proposer.isFull) {
    const { step, takers } = nextStep(all, request.placement);
    for (const taker of takers)
      for (let left = step.phase === PHASE.GONE ? DELETIONS_AT_ONCE : 1; left > 0; left--)
        service.proposePlacement(step, proposer.ranges[all.indexOf(taker)]!.heldBoundary!.start);
  }
  const found = all.flatMap(one => one.of(request.placement.tenant) ?? []).sort(comparePlacement);
  return writePlacements(answer, {
    state,
    change: 0,
    placements: found.length < all.length ? [] : found.slice(0, 1),
  });
}

/**
 * Chooses the next step of a move and the ranges that must take it. The first range represents all ranges, so it
 * normally takes a step last. It takes the LEAVING step first, in order to decide between competing moves, and the
 * others follow it.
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
