import { ByteWriter } from '../../../common/base/bytes.js';
import { comparePlacement, PHASE, type Placement } from '../../../common/contract/placement.js';
import {
  STATE,
  STATE_REQUEST,
  type TenantRequest,
  type TransferState,
  writePlacements,
  writeTenants,
} from '../../../common/contract/state.js';
import { isNextStep } from '../../kv/coprocessor/placements.js';
import type { StoreRanges } from '../store.js';
import type { RangeStatus } from './survey.js';

/**
 * One request proposes this many commands that each delete a part of a moved tenant. Other tenants' commands wait
 * behind them.
 */
const DELETIONS_AT_ONCE = 16;

/**
 * Lists the store's tenants or placements, or proposes the next step of a tenant's move (contract/state.ts). It does
 * not reply if a range does not answer.
 */
export function respondToTenantRequest(
  ranges: StoreRanges,
  request: TenantRequest,
  reply: (response: ByteWriter) => void,
): void {
  const { survey } = ranges;
  const { service } = request;
  const response = new ByteWriter(256);
  if (request.kind === STATE_REQUEST.TENANTS)
    survey.tenants(service, request.after, tenants => tenants && reply(writeTenants(response, tenants)));
  else if (request.kind === STATE_REQUEST.PLACEMENTS)
    survey.placements(
      service,
      request.since,
      page => page && reply(writePlacements(response, { ...page, state: stateOf(ranges, service) })),
    );
  else
    survey.statuses(service, { tenant: request.placement.tenant }, all => {
      if (all === undefined) return;
      const state = stateOf(ranges, service);
      if (state === STATE.OK) proposeNextStep(ranges, service, all, request.placement);
      const found = all.flatMap(({ placement }) => placement ?? []).sort(comparePlacement);
      const placements = found.length < all.length ? [] : found.slice(0, 1);
      reply(writePlacements(response, { state, change: 0, placements }));
    });
}

/** Returns the response for a request whose ranges have not answered in time. */
export function pendingTenantRequest({ kind }: TenantRequest): ByteWriter {
  const response = new ByteWriter(16);
  return kind === STATE_REQUEST.TENANTS
    ? writeTenants(response, [])
    : writePlacements(response, { state: STATE.LATER, change: 0, placements: [] });
}

/** Returns STATE.OK if all ranges of the service can take a step of a move. */
function stateOf(ranges: StoreRanges, service: number): TransferState {
  const { directory } = ranges.serviceOf(service).proposer;
  if (directory.ranges.length === 0 || directory.ranges.some(({ leader }) => leader === 0))
    return STATE.LATER;
  return STATE.OK;
}

function proposeNextStep(
  ranges: StoreRanges,
  service: number,
  all: readonly RangeStatus[],
  wanted: Placement,
): void {
  const owner = ranges.serviceOf(service);
  if (owner.proposer.isFull) return;
  const { step, takers } = nextStep(all, wanted);
  for (const { start } of takers)
    for (let left = step.phase === PHASE.GONE ? DELETIONS_AT_ONCE : 1; left > 0; left--)
      owner.proposePlacement(step, start);
}

/**
 * Chooses the next step of a move and the ranges that must take it. The first range represents all ranges, so it
 * normally takes a step last. It takes the LEAVING step first, in order to decide between competing moves, and the
 * others follow it.
 */
function nextStep(all: readonly RangeStatus[], wanted: Placement) {
  const [first, ...others] = all;
  const taking = (step: Placement) => others.filter(({ placement }) => isNextStep(placement, step));
  const taken = first!.placement;
  if (taken !== undefined && taking(taken).length > 0) return { step: taken, takers: taking(taken) };
  if (!isNextStep(taken, wanted)) return { step: wanted, takers: [] };
  const before = wanted.phase === PHASE.LEAVING ? [] : taking(wanted);
  return { step: wanted, takers: before.length > 0 ? before : [first!] };
}
