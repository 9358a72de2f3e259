import type { Descriptor } from '../replicated/descriptor.js';
import type { RaftStore } from '../replicated/raft-store.js';
import { isConverted } from '../replicated/records.js';
import type { Replica } from '../replicated/replica.js';
import type { Command } from './balancer.js';
import {
  type ClusterView,
  electorsOf,
  hasLag,
  lagAt,
  leadersOf,
  MEMBER,
  type Member,
  type StoreStatus,
  statusOf,
  storesOf,
} from './cluster-view.js';
import { domainsOf, mayMove } from './failure-domains.js';
import { recoverableKeys } from './holes.js';
import { type OrderResponse, type RangeOrder, refused } from './order-codec.js';

/** The store and the manager's functions that executing an order needs. */
export interface OrderContext {
  readonly store: RaftStore;
  readonly view: ClusterView;
  membersOf(descriptor: Descriptor): readonly Member[];
  /** Returns the key at which the coprocessor would split a range, or an empty key if there is none. */
  splitKeyOf(range: number): Uint8Array;
  /** Executes a command like a balancer's. It returns false if the range has changed in the meantime. */
  execute(command: Command): boolean;
}

const IS_BEHIND = 'is behind: try again when "kv ranges" shows that it has caught up';

/** The local replica that an order refers to. */
interface LocalRange {
  readonly replica: Replica;
  readonly descriptor: Descriptor;
  readonly members: readonly Member[];
}

/**
 * Executes an operator's order, or explains why it is refused. Operators are bound by the same rules as balancers:
 * except for `recover`, the range's log makes the final decision.
 */
export function executeOrder(order: RangeOrder, context: OrderContext): OrderResponse {
  const { store } = context;
  const name = formatRange(order.range);
  const replica = store.replica(order.range);
  const descriptor = replica?.descriptor;
  const leader = leadersOf(context.view).of(order.range)?.status;
  if (replica === undefined || descriptor === undefined)
    return order.kind === 'recover'
      ? refused(`${own(context)} has no data of range ${name}: name a store that has`)
      : notHere(context, name, leader);
  const local = { replica, descriptor, members: context.membersOf(descriptor) };
  if (order.kind === 'recover') return recover(order, local, leader, context);
  if (!replica.isLeader) return notHere(context, name, leader);
  if (descriptor.changing || descriptor.merging !== undefined)
    return refused(`range ${name} is changing already: wait until that is done`);
  switch (order.kind) {
    case 'transfer':
      return transfer(order, local, context);
    case 'split':
      return split(order, local, context);
    case 'merge':
      return merge(local, context);
    case 'move':
      return move(order, local, context);
  }
}

function notHere(
  { store, view }: OrderContext,
  name: string,
  leader: StoreStatus | undefined,
): OrderResponse {
  const here = formatStore(view, store.id);
  if (leader === undefined || leader.store === store.id)
    return refused(`range ${name} has no leader now; "kv ranges" shows which of its stores are up`);
  const reason = `${here} does not lead range ${name}, ${formatStore(view, leader.store)} does`;
  return { kind: 'refused', why: reason, leader: leader.store };
}

function transfer(
  { range, to }: RangeOrder & { readonly kind: 'transfer' },
  { replica, members }: LocalRange,
  context: OrderContext,
): OrderResponse {
  const { view, store } = context;
  const target = formatStore(view, to);
  if (to === store.id) return refused(`${target} leads range ${formatRange(range)} already`);
  const member = members.find(other => other.store === to);
  if (member?.role !== MEMBER.VOTER)
    return refused(
      `${target} holds no voter of range ${formatRange(range)}; ${formatMembers(view, members)} do`,
    );
  const reason = cannotServe(view, to);
  if (reason !== undefined) return refused(reason);
  if (lagAt(statusOf(view, to), range)) return refused(`${target} ${IS_BEHIND}`);
  return startedOrStale(context.execute({ kind: 'transfer', range, term: replica.raft.term, to }), range);
}

function split(
  { range, key: wanted }: RangeOrder & { readonly kind: 'split' },
  { replica, descriptor }: LocalRange,
  context: OrderContext,
): OrderResponse {
  const { start, end } = descriptor.boundary;
  const key = wanted ?? context.splitKeyOf(range);
  const name = formatRange(range);
  if (!isConverted(descriptor)) return refused(`range ${name} is still being converted: try again later`);
  if (key.length === 0)
    return refused(
      `range ${name} has no suitable split key, because it holds too little: name a key to split it at`,
    );
  if (Buffer.compare(start, key) >= 0 || Buffer.compare(key, end) >= 0)
    return refused(`that key is not inside range ${name}; it would be the first one of the upper half`);
  const objection = replica.state?.coprocessor.checkSplit?.(key, context.store.engine);
  if (objection !== undefined) return refused(`range ${name} cannot be split there: ${objection}`);
  return startedOrStale(context.execute({ kind: 'split', range, epoch: descriptor.epoch, key }), range);
}

/** Merges a range with its upper neighbour. This store must lead both, and both must have the same stores. */
function merge({ descriptor, members }: LocalRange, context: OrderContext): OrderResponse {
  const { view, store } = context;
  const { id: range, epoch, boundary, keySpaceId } = descriptor;
  const name = formatRange(range);
  const beside = leadersOf(view)
    .beginningAt(boundary.end)
    .find(({ replica }) => replica.keySpaceId === keySpaceId);
  if (beside === undefined || boundary.end[0] !== boundary.start[0])
    return refused(`no range with a leader begins where range ${name} ends`);
  const { status, replica } = beside;
  const upper = formatRange(replica.range);
  if (replica.changing) return refused(`its neighbour ${upper} is changing: wait until that is done`);
  const stores = (of: readonly Member[]) =>
    [MEMBER.VOTER, MEMBER.LEARNER].map(role => storesOf(of, role).join());
  if (stores(members).join(';') !== stores(replica.members).join(';')) {
    const [mine, its] = [members, replica.members].map(of => formatMembers(view, of));
    return refused(
      `its neighbour ${upper} has other stores (${its}) than range ${name} (${mine}): "kv move" it there first`,
    );
  }
  if (status.store !== store.id)
    return refused(
      `its neighbour ${upper} is led by ${formatStore(view, status.store)}: "kv transfer ${upper} ${formatStore(view, store.id)}" first`,
    );
  const silent = replica.members.find(one => replica.silent.some(({ replica }) => replica === one.replica));
  if (silent !== undefined)
    return refused(
      `${formatStore(view, silent.store)} does not answer, and a merge needs all replicas: try again when it is back`,
    );
  if (hasLag(view, replica) || hasLag(view, { range, members })) return refused(`a replica ${IS_BEHIND}`);
  if (store.replica(range)?.mergeFingerprint !== store.replica(replica.range)?.mergeFingerprint)
    return refused(
      'an import or the move of a tenant has progressed further in one of the two ranges: let it finish, or repeat it',
    );
  const upperEpoch = store.replica(replica.range)?.descriptor?.epoch ?? 0;
  return startedOrStale(
    context.execute({ kind: 'merge', range, epoch, upper: replica.range, upperEpoch }),
    range,
  );
}

function move(
  { range, from, to }: RangeOrder & { readonly kind: 'move' },
  { descriptor, members }: LocalRange,
  context: OrderContext,
): OrderResponse {
  const { view } = context;
  const name = formatRange(range);
  if (!members.some(({ store }) => store === from))
    return refused(
      `${formatStore(view, from)} holds no replica of range ${name}; ${formatMembers(view, members)} do`,
    );
  if (members.some(({ store }) => store === to))
    return refused(`${formatStore(view, to)} holds a replica of range ${name} already`);
  const reason = cannotServe(view, to);
  if (reason !== undefined) return refused(reason);
  if (statusOf(view, to)?.services.includes(descriptor.service) !== true)
    return refused(`${formatStore(view, to)} does not take ranges of this service`);
  if (!mayMove(view, members, from, to)) {
    const others = members.map(({ store }) => store).filter(store => store !== from);
    const shared = domainsOf(view).sharesNode(to, others) ? 'node' : 'zone';
    return refused(`another replica of range ${name} is in the same ${shared} as ${formatStore(view, to)}`);
  }
  const moved = members.map(member => (member.store === from ? { ...member, store: to } : member));
  const voters = storesOf(moved, MEMBER.VOTER);
  const living = voters.filter(store => statusOf(view, store)?.alive === true);
  if (living.length * 2 <= voters.length)
    return refused(
      `only ${living.length} of its ${voters.length} voters would be up, which is not a majority`,
    );
  const { membersAt } = descriptor;
  const learners = storesOf(moved, MEMBER.LEARNER);
  return startedOrStale(context.execute({ kind: 'change', range, membersAt, voters, learners }), range);
}

/**
 * Makes this store's replica the only member of its range. Unless forced, this is refused while the range has a leader
 * or could elect one, because no data needs to be lost then. Acknowledged writes that the survivor lacks are lost for
 * good, because the other replicas are told that they were removed.
 */
function recover(
  { range, forced }: RangeOrder & { readonly kind: 'recover' },
  { descriptor, members }: LocalRange,
  leader: StoreStatus | undefined,
  { view, store }: OrderContext,
): OrderResponse {
  const name = formatRange(range);
  const voters = storesOf(members, MEMBER.VOTER);
  const living = electorsOf(view, range, members);
  if (!forced && leader !== undefined)
    return refused(
      `range ${name} has a live leader, ${formatStore(view, leader.store)}: nothing is to be recovered`,
    );
  if (!forced && living.length * 2 > voters.length)
    return refused(
      `${living.length} of the ${voters.length} voters of range ${name} are up: that is a majority, which elects a leader by itself; wait, or see why it does not with "cluster doctor"`,
    );
  const kept = recoverableKeys(view, { ...descriptor, range });
  if (!forced && kept === undefined)
    return refused(`range ${name} is obsolete: a newer range with a live replica has taken over its keys`);
  return store.recoverAsSoleVoterAndLoseWhatOnlyOthersHave(range, kept?.end)
    ? { kind: 'begun' }
    : refused(
        `${formatStore(view, store.id)} has heard a leader of range ${name} within the last seconds: try again`,
      );
}

// -- Formatting ----------------------------------------------------------------------------------------------

/** Formats a range id as the command line prints and accepts it. */
export function formatRange(range: number): string {
  return range.toString(36);
}

/** Returns a store's name, or its id if the name is unknown. */
function formatStore(view: ClusterView, store: number): string {
  return statusOf(view, store)?.name || store.toString(36);
}

function formatMembers(view: ClusterView, members: readonly Member[]): string {
  return members.map(({ store }) => formatStore(view, store)).join(', ');
}

function own({ view, store }: OrderContext): string {
  return formatStore(view, store.id);
}

function cannotServe(view: ClusterView, store: number): string | undefined {
  const status = statusOf(view, store);
  if (status === undefined) return `no store is known as ${formatStore(view, store)}`;
  if (!status.alive)
    return `${formatStore(view, store)} is lost: it does not run, or its node is not in the cluster now`;
  return status.draining ? `${formatStore(view, store)} is about to leave` : undefined;
}

function startedOrStale(isTaken: boolean, range: number): OrderResponse {
  return isTaken
    ? { kind: 'begun' }
    : refused(`range ${formatRange(range)} has changed just now: look at "kv ranges" and try again`);
}

/** Describes a balancer's command for operators. */
export function formatCommand(command: Command, view: ClusterView): string {
  const store = (id: number) => formatStore(view, id);
  if (command.kind === 'bootstrap') return 'bootstrap';
  const range = formatRange(command.range);
  switch (command.kind) {
    case 'change': {
      const learners =
        command.learners.length === 0 ? '' : `, learners ${command.learners.map(store).join(' ')}`;
      return `${range}: voters ${command.voters.map(store).join(' ')}${learners}`;
    }
    case 'transfer':
      return `${range}: leader ${store(command.to)}`;
    case 'merge':
      return `${range}: merge ${formatRange(command.upper)}`;
    default:
      return `${range}: ${command.kind}`;
  }
}
