import type { Descriptor } from '../replicated/descriptor.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Replica } from '../replicated/replica.js';
import type { Command } from './balancer.js';
import {
  statusOf,
  type ClusterView,
  leadersOf,
  MEMBER,
  type Member,
  type StoreStatus,
  storesOf,
} from './cluster-view.js';
import type { OrderAnswer, RangeOrder } from './order-codec.js';

/** What an order is carried out with: the store, and what its manager knows and does. */
export interface OrderContext {
  readonly store: RaftStore;
  readonly picture: ClusterView;
  membersOf(descriptor: Descriptor): readonly Member[];
  /** Where the coprocessor would divide a range; empty if nowhere. */
  splitKeyOf(range: number): Uint8Array;
  /** Carries out a command as it would a balancer's. False: the range is not any more what it was. */
  execute(command: Command): boolean;
}

/** A range of this store as an order meets it. */
interface LocalRange {
  readonly replica: Replica;
  readonly descriptor: Descriptor;
  readonly members: readonly Member[];
}

/**
 * Carries out an operator's order, or says in words why not. Nothing that balancers would be refused is done for an
 * operator either: `recover` apart, the range's own log has the last word.
 */
export function executeOrder(order: RangeOrder, context: OrderContext): OrderAnswer {
  const { store } = context;
  const name = formatRange(order.range);
  const replica = store.replica(order.range);
  const descriptor = replica?.descriptor;
  const leader = leadersOf(context.picture).of(order.range)?.account;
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
  { store, picture }: OrderContext,
  name: string,
  leader: StoreStatus | undefined,
): OrderAnswer {
  const here = formatStore(picture, store.id);
  if (leader === undefined || leader.store === store.id)
    return refused(`range ${name} has no leader now; "kv ranges" shows which of its stores live`);
  const why = `${here} does not lead range ${name}, ${formatStore(picture, leader.store)} does`;
  return { kind: 'refused', why, leader: leader.store };
}

function transfer(
  { range, to }: RangeOrder & { readonly kind: 'transfer' },
  { replica, members }: LocalRange,
  context: OrderContext,
): OrderAnswer {
  const { picture, store } = context;
  const target = formatStore(picture, to);
  if (to === store.id) return refused(`${target} leads range ${formatRange(range)} already`);
  const member = members.find(other => other.store === to);
  if (member?.role !== MEMBER.VOTER)
    return refused(
      `${target} holds no voter of range ${formatRange(range)}; ${formatMembers(picture, members)} do`,
    );
  const why = cannotServe(picture, to);
  if (why !== undefined) return refused(why);
  return startedOrStale(context.execute({ kind: 'transfer', range, term: replica.raft.term, to }), range);
}

function split(
  { range, key: wanted }: RangeOrder & { readonly kind: 'split' },
  { replica, descriptor }: LocalRange,
  context: OrderContext,
): OrderAnswer {
  const { start, end } = descriptor.boundary;
  const key = wanted ?? context.splitKeyOf(range);
  const name = formatRange(range);
  if (key.length === 0)
    return refused(
      `range ${name} holds too little to be divided, or one tenant's sessions; name a key to divide it at`,
    );
  if (Buffer.compare(start, key) >= 0 || Buffer.compare(key, end) >= 0)
    return refused(`that key is not inside range ${name}; it would be the first one of the upper half`);
  const objection = replica.state?.coprocessor.checkSplit?.(key, context.store.engine);
  if (objection !== undefined) return refused(`range ${name} cannot be divided there: ${objection}`);
  return startedOrStale(context.execute({ kind: 'split', range, epoch: descriptor.epoch, key }), range);
}

/** Both have to be led here and held by the same stores; what is missing for that is said. */
function merge({ descriptor, members }: LocalRange, context: OrderContext): OrderAnswer {
  const { picture, store } = context;
  const { id: range, epoch, boundary, genesis } = descriptor;
  const name = formatRange(range);
  const beside = leadersOf(picture)
    .beginningAt(boundary.end)
    .find(({ replica }) => replica.genesis === genesis);
  if (beside === undefined || boundary.end[0] !== boundary.start[0])
    return refused(`no range with a leader begins where range ${name} ends`);
  const { account, replica } = beside;
  const upper = formatRange(replica.range);
  if (replica.changing) return refused(`its neighbour ${upper} is changing: wait until that is done`);
  const stores = (of: readonly Member[]) =>
    [MEMBER.VOTER, MEMBER.LEARNER].map(role => storesOf(of, role).join());
  if (stores(members).join(';') !== stores(replica.members).join(';')) {
    const [mine, its] = [members, replica.members].map(of => formatMembers(picture, of));
    return refused(
      `its neighbour ${upper} has other stores (${its}) than range ${name} (${mine}): "kv move" it there first`,
    );
  }
  if (account.store !== store.id)
    return refused(
      `its neighbour ${upper} is led by ${formatStore(picture, account.store)}: "kv transfer ${upper} ${formatStore(picture, store.id)}" first`,
    );
  const silent = replica.members.find(one => replica.silent.some(({ replica }) => replica === one.replica));
  if (silent !== undefined)
    return refused(
      `${formatStore(picture, silent.store)} does not answer, and a merge needs all replicas: try again when it is back`,
    );
  if (store.replica(range)?.mergeFingerprint !== store.replica(replica.range)?.mergeFingerprint)
    return refused(
      'an import or the move of a tenant has come further in one of the two: let it end, or repeat it',
    );
  const upperEpoch = store.replica(replica.range)?.descriptor?.epoch ?? 0;
  return startedOrStale(context.execute({ kind: 'merge', range, epoch, upper: replica.range, upperEpoch }), range);
}

function move(
  { range, from, to }: RangeOrder & { readonly kind: 'move' },
  { descriptor, members }: LocalRange,
  context: OrderContext,
): OrderAnswer {
  const { picture } = context;
  const name = formatRange(range);
  if (!members.some(({ store }) => store === from))
    return refused(
      `${formatStore(picture, from)} holds no replica of range ${name}; ${formatMembers(picture, members)} do`,
    );
  if (members.some(({ store }) => store === to))
    return refused(`${formatStore(picture, to)} holds a replica of range ${name} already`);
  const why = cannotServe(picture, to);
  if (why !== undefined) return refused(why);
  if (statusOf(picture, to)?.services.includes(descriptor.service) !== true)
    return refused(`${formatStore(picture, to)} does not take ranges of this service`);
  const moved = members.map(member => (member.store === from ? { ...member, store: to } : member));
  const voters = storesOf(moved, MEMBER.VOTER);
  const living = voters.filter(store => statusOf(picture, store)?.alive === true);
  if (living.length * 2 <= voters.length)
    return refused(`of its ${voters.length} voters only ${living.length} would live: that is no majority`);
  const { membersAt } = descriptor;
  const learners = storesOf(moved, MEMBER.LEARNER);
  return startedOrStale(context.execute({ kind: 'change', range, membersAt, voters, learners }), range);
}

/**
 * Refused, unless forced, while the range has a leader or could elect one: then nothing has to be lost. What the survivor
 * lacks of what was acknowledged, the others' replicas keep no longer: they are told that they are out.
 */
function recover(
  { range, forced }: RangeOrder & { readonly kind: 'recover' },
  { members }: LocalRange,
  leader: StoreStatus | undefined,
  { picture, store }: OrderContext,
): OrderAnswer {
  const name = formatRange(range);
  const voters = storesOf(members, MEMBER.VOTER);
  const living = voters.filter(id => statusOf(picture, id)?.alive === true);
  if (!forced && leader !== undefined)
    return refused(
      `range ${name} has a leader that lives, ${formatStore(picture, leader.store)}: nothing is to be recovered`,
    );
  if (!forced && living.length * 2 > voters.length)
    return refused(
      `of the ${voters.length} voters of range ${name}, ${living.length} live: that is a majority, which elects a leader by itself; wait, or see why it does not with "cluster doctor"`,
    );
  return store.recoverAsSoleVoterAndLoseWhatOnlyOthersHave(range)
    ? { kind: 'begun' }
    : refused(
        `${formatStore(picture, store.id)} has heard a leader of range ${name} within the last seconds: try again`,
      );
}

// -- Words ---------------------------------------------------------------------------------------------------

/** As commands name it and take it. */
export function formatRange(range: number): string {
  return range.toString(36);
}

/** The name that people give it, or its id where that is not known. */
export function formatStore(picture: ClusterView, store: number): string {
  return statusOf(picture, store)?.name || store.toString(36);
}

function formatMembers(picture: ClusterView, members: readonly Member[]): string {
  return members.map(({ store }) => formatStore(picture, store)).join(', ');
}

function own({ picture, store }: OrderContext): string {
  return formatStore(picture, store.id);
}

function cannotServe(picture: ClusterView, store: number): string | undefined {
  const account = statusOf(picture, store);
  if (account === undefined) return `no store is known as ${formatStore(picture, store)}`;
  if (!account.alive)
    return `${formatStore(picture, store)} is lost: it does not run, or its node is not in the cluster now`;
  return account.draining ? `${formatStore(picture, store)} is about to leave` : undefined;
}

function startedOrStale(isTaken: boolean, range: number): OrderAnswer {
  return isTaken
    ? { kind: 'begun' }
    : refused(`range ${formatRange(range)} has changed just now: look at "kv ranges" and try again`);
}

function refused(why: string): OrderAnswer {
  return { kind: 'refused', why, leader: 0 };
}

/** A balancer's command, for people. */
export function formatCommand(command: Command, picture: ClusterView): string {
  const store = (id: number) => formatStore(picture, id);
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
