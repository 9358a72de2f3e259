import { describe, expect, it } from 'vitest';
import { SimThread } from '../../support/sim/interest/thread.js';
import { InterestWorld } from '../../support/sim/interest/world.js';
import { World } from '../../support/sim/world.js';

describe('a simulated thread', () => {
  it('keeps the order of a source at the moment at which its pause ends', () => {
    const time = new World(1);
    const thread = new SimThread(time, time.random, 'match', { rate: 1, offsetMs: 0 });
    const handled: string[] = [];
    time.after(100, () => thread.run('store ring', () => handled.push('death')));
    thread.pause(100);
    thread.run('store ring', () => handled.push('frame'));
    time.run(200);
    expect(handled).toEqual(['frame', 'death']);
  });
});

describe('the checker of SUBACKs', () => {
  it('adds the delay of a slow link to the silence of a paused node', () => {
    const world = new InterestWorld(1, 0);
    const node = world.start();
    node.match.thread.pause(4_300);
    world.time.run(5_200);
    const askedMs = 4_000;
    expect(world.laggards(askedMs).has(node)).toBe(false);
    world.slowestMs = 1_000;
    expect(world.laggards(askedMs).has(node)).toBe(true);
  });
});
