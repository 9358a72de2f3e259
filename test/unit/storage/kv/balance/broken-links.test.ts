import { describe, expect, it } from 'vitest';
import { BrokenLinks, isReachedByAll } from '../../../../../src/storage/kv/balance/broken-links.js';
import type { ClusterView } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { StoreManagers } from '../../../../support/unit/storage/kv/balance/store-managers.js';

const OTHER = 2;

/** Returns a view in which store N runs on node N. */
function viewOf(lists: Readonly<Record<number, readonly number[]>>): ClusterView {
  const stores = Object.entries(lists).map(([id, brokenLinks]) => ({
    store: Number(id),
    node: Number(id),
    alive: true,
    brokenLinks,
  }));
  return { stores } as unknown as ClusterView;
}

describe('a link', () => {
  const view = viewOf({ 1: [], [OTHER]: [] });

  /** Returns whether the link is listed after each second. */
  function run(links: BrokenLinks, seconds: number, isUp: boolean, node = OTHER): boolean[] {
    return Array.from({ length: seconds }, () => {
      links.second(new Map([[node, isUp]]), view, 1);
      return links.nodes.includes(node);
    });
  }

  it('is listed after three seconds, also if it comes up briefly in between', () => {
    expect(run(new BrokenLinks(), 3, false)).toEqual([false, false, true]);
    const links = new BrokenLinks();
    expect([...run(links, 2, false), ...run(links, 1, true)]).not.toContain(true);
    expect(run(links, 2, false)).toEqual([false, true]);
  });

  it('stays listed twice as long after each failure, up to an hour, until it has long been up', () => {
    const links = new BrokenLinks();
    const listedFor = (upSeconds: number) => {
      run(links, 3, false);
      return run(links, upSeconds, true).indexOf(false) + 1;
    };
    const holds = Array.from({ length: 9 }, () => listedFor(3_600));
    expect(holds).toEqual([30, 60, 120, 240, 480, 960, 1_920, 3_600, 3_600]);
    run(links, 3_600, true);
    expect(listedFor(3_600)).toBe(30);
  });

  it('is forgotten when the other node has gone or restarted', () => {
    const links = new BrokenLinks();
    run(links, 10, false);
    run(links, 1, true, OTHER + 1);
    expect(links.nodes).toEqual([]);
  });
});

describe('the successors of store 1', () => {
  function successors(seconds: number, view: ClusterView, links = new BrokenLinks()): readonly number[] {
    for (let second = 0; second < seconds; second++) links.second(new Map(), view, 1);
    return links.successors;
  }

  it.each([
    ['no link is broken', { 1: [], 2: [], 3: [] }, []],
    ['both ends list a link', { 1: [2], 2: [1], 3: [] }, [3]],
    ['only the other end lists it', { 1: [], 2: [1], 3: [] }, [3]],
    ['the other end stores nothing', { 1: [9], 2: [], 3: [] }, [2, 3]],
    ['the link is between two others', { 1: [], 2: [3], 3: [2] }, []],
    ['nobody reaches one node', { 1: [3], 2: [3], 3: [] }, []],
    ['nobody reaches one node, and a link is broken besides', { 1: [2, 4], 2: [4], 3: [4], 4: [] }, [3]],
    ['each would leave another node unserved', { 1: [4, 5], 2: [6], 3: [4, 5] }, []],
  ])('if %s', (_, lists, wanted) => {
    expect(successors(3, viewOf(lists))).toEqual(wanted);
  });

  it('are known at once if both ends list the link', () => {
    const links = new BrokenLinks();
    const second = (view: ClusterView) => links.second(new Map([[OTHER, false]]), view, 1);
    for (let count = 0; count < 3; count++) second(viewOf({ 1: [], 2: [], 3: [] }));
    second(viewOf({ 1: [2], 2: [1], 3: [] }));
    expect(links.successors).toEqual([3]);
  });

  it('are none if the others notice a dead node two seconds later', () => {
    const links = new BrokenLinks();
    expect(successors(2, viewOf({ 1: [3], 2: [], 3: [] }), links)).toEqual([]);
    expect(successors(5, viewOf({ 1: [3], 2: [3], 3: [] }), links)).toEqual([]);
  });
});

it('a balancer may choose neither end of a broken link', () => {
  const chosen = (view: ClusterView) =>
    view.stores.flatMap(one => (isReachedByAll(view, one) ? one.store : []));
  expect(chosen(viewOf({ 1: [2], 2: [], 3: [] }))).toEqual([3]);
  expect(chosen(viewOf({ 1: [], 2: [] }))).toEqual([1, 2]);
});

describe('three stores that lead one range each', () => {
  const RANGES = [1, 2, 3];

  /** The samples of the links call the link between stores 0 and 1 down. */
  function open() {
    const world = new StoreManagers();
    world.cluster.found(1, '', 'g');
    world.cluster.found(2, 'g', 'p');
    world.cluster.found(3, 'p');
    for (const [at, manager] of world.managers.entries()) {
      manager.setHost({ host: 100 + at, name: `${at}`, cores: 1 });
      manager.isSettled = true;
      for (const { name } of manager.balancerLoop.states())
        manager.balancerLoop.setRunning(name, name === 'leader-spread');
    }
    const run = (seconds: number, isBroken: boolean) => {
      for (let second = 0; second < seconds; second++) {
        for (const at of [0, 1, 2]) {
          const others = [0, 1, 2].filter(other => other !== at);
          const states = others.map(other => [100 + other, !isBroken || at + other !== 1] as const);
          world.managers[at]!.watchLinks(new Map(states));
        }
        world.look();
        world.cluster.run(1_000);
      }
      return RANGES.map(range => world.leader(range));
    };
    expect(run(6, false).toSorted()).toEqual([0, 1, 2]);
    return run;
  }

  it('give all to the one that both others reach, and share them again some time after the repair', () => {
    const run = open();
    expect(run(8, true)).toEqual([2, 2, 2]);
    expect(run(25, false)).toEqual([2, 2, 2]);
    expect(run(15, false).toSorted()).toEqual([0, 1, 2]);
  });
});
