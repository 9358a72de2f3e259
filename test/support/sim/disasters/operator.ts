/** An operator who runs the product's doctor, and gives the commands that it prints. */
import type { Finding } from '../../../../src/admin/control/finding.js';
import { holesOf } from '../../../../src/admin/ops/storage/holes.js';
import { namedStore, serviceWords } from '../../../../src/admin/ops/storage/ranges.js';
import { forget, type KvSource } from '../../../../src/admin/ops/storage/ranges-commands.js';
import { kvFindings } from '../../../../src/admin/ops/storage/ranges-doctor.js';
import { decodeResponse, encodeOrder, type Order } from '../../../../src/storage/kv/balance/order-codec.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import type { StoreNode } from '../sessions/node.js';
import type { DisasterWorld } from './world.js';

/** A node that has just started takes every host in the simulated gossip for alive, until this time has passed. */
export const NOTICED_MS = 9_000;
const PAUSE_MS = 3_000;
const REPAIR_MS_MAX = 240_000;
const COMMAND = /"shoalmq kv (recover|recreate|forget) ([^"]+)"/g;

/**
 * Follows the doctor's advice until it finds nothing wrong. The nodes that are down have lost their disks, so where the
 * doctor asks for them or for another node, one of them is started with an empty disk.
 */
export function repair(world: DisasterWorld): void {
  const { time, random } = world;
  const endMs = time.nowMs + REPAIR_MS_MAX;
  time.run(NOTICED_MS);
  for (let problems: Finding[] = []; ; time.run(PAUSE_MS)) {
    if (time.nowMs > endMs)
      world.giveUp(
        `the doctor's advice does not help: ${problems.map(({ what, remedy }) => `${what} ${remedy}`).join('\n')}`,
      );
    const at = random.pick(world.running);
    if (!seesTruly(world, at)) continue;
    problems = examine(world, at).filter(({ severity }) => severity === 'wrong');
    if (problems.length === 0) return;
    for (const { what } of problems) world.note('doctor', what);
    const remedies = problems.map(({ remedy }) => remedy).join(' ');
    const commands = [...remedies.matchAll(COMMAND)];
    for (const [, verb, words] of random.sample(commands, commands.length))
      give(world, at, verb!, words!.split(' '));
    const down = world.stores.find(({ node }) => !node.isUp);
    if (down === undefined || !/start another node/.test(remedies)) continue;
    startEmpty(world, down);
    time.run(NOTICED_MS);
  }
}

/** Starts a node with an empty disk, under its old name or as a new node. */
export function startEmpty(world: DisasterWorld, store: StoreNode): void {
  store.replaceDisk();
  if (world.random.chance(0.5)) store.name = `${store.node.label}-${store.node.incarnation}`;
  world.note(store.node.label, `gets an empty disk, and the name ${store.name}`);
  store.start();
}

/** Forgets all lost stores before the doctor is asked, which removes the last record of their ranges. */
export function forgetAll(world: DisasterWorld): void {
  world.time.run(NOTICED_MS);
  const at = world.random.pick(world.running);
  if (!seesTruly(world, at)) return;
  for (const { store, alive } of at.manager.statuses.view().stores)
    if (!alive) give(world, at, 'forget', [store.toString(36)]);
}

/** The operator knows which nodes run, and gives up no data of a node that the gossip has only missed for a moment. */
function seesTruly({ running }: DisasterWorld, at: StoreNode): boolean {
  const seen = at.manager.statuses.view().stores.filter(({ alive }) => alive);
  return (
    seen.length === running.length &&
    running.every(({ ranges }) => seen.some(({ store }) => store === ranges.raft.id))
  );
}

function examine({ settings: { rules } }: DisasterWorld, { manager, disk, node }: StoreNode): Finding[] {
  const view = manager.statuses.view();
  return kvFindings({
    view,
    rules,
    stopped: [],
    bootstrapped: disk.bootstrapped,
    nowMs: node.clock.monotonicMs(),
    probes: [],
  });
}

/** Gives a command through the node `at`. The product's own routes are asynchronous, so this sends their orders itself. */
function give(world: DisasterWorld, at: StoreNode, verb: string, [first, second]: readonly string[]): void {
  const { statuses } = at.manager;
  world.note('operator', `kv ${verb} ${first} ${second ?? ''}`);
  if (verb === 'forget') {
    const publish: KvSource['publish'] = changes => {
      for (const { key } of changes) at.gossip.erase(key);
    };
    return void forget({ statuses, publish } as KvSource, first!);
  }
  const named = namedStore(statuses.view(), second!, 'alive');
  if (named.kind === 'unknown') return world.note('operator', named.why);
  const store = world.running.find(({ ranges }) => ranges.raft.id === named.value.store);
  if (store === undefined) world.giveUp(`the doctor names ${second}, which does not run`);
  const service = Object.values(SERVICE).find(one => serviceWords(one) === first)!;
  const orders: Order[] =
    verb === 'recover'
      ? [{ kind: 'recover', range: Number.parseInt(first!, 36), forced: false }]
      : holesOf(statuses.view(), at.disk.bootstrapped, service).map(hole => ({ kind: 'recreate', ...hole }));
  for (const order of orders) {
    const answer = decodeResponse(store.manager.order(encodeOrder(order)));
    if (answer?.kind === 'refused') world.note('operator', answer.why);
  }
}
