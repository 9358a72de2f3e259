import { describe, expect, it, vi } from 'vitest';
import { callerPeer } from '../../../../src/common/contract/hosts.js';
import { cases, SEED } from '../../../support/seed.js';
import { SeededRandom } from '../../../support/sim/random.js';
import { pair, peerOf, type Thread, World } from '../../../support/unit/cluster/links/world.js';

function sendAll(world: World, chance: number): void {
  const { random } = world;
  for (const thread of world.threads) {
    if (thread.isFrozen || !random.chance(chance)) continue;
    for (const host of world.hosts)
      if (host !== thread.host && (thread.host.numbers.get(host) ?? 0) > 0)
        thread.send(
          peerOf(thread.host, host),
          random.chance(0.02) ? random.u32() % 200_000 : random.u32() % 60,
        );
  }
}

/** All that was sent since the last reset is there: exactly the same number, since each receiver checks the order. */
function expectAll(world: World): void {
  for (const thread of world.threads) {
    for (const host of world.hosts) {
      if (host === thread.host) continue;
      const stream = thread.sending.get(peerOf(thread.host, host));
      if (stream === undefined || stream.last === 0) continue;
      const taken = host.threads.map(({ receiving }) => receiving.get(thread.incarnation));
      const { epoch, last } = stream;
      expect(taken, `${thread.name} to ${host.name}`).toContainEqual({ epoch, last });
    }
  }
}

const seeds = (count: number) => Array.from({ length: cases(count) }, (_, at) => SEED + at);

const resets = (threads: readonly Thread[]) => threads.reduce((sum, thread) => sum + thread.resets, 0);

describe('links between the threads of nodes', () => {
  it('deliver everything once and in order, and return answers to the requester', { tags: 'long' }, () => {
    const world = new World(new SeededRandom(1), ['a', 'b', 'c'], 2);
    world.run(3_000, () => sendAll(world, 0.5));
    world.run(500);
    expectAll(world);
    expect(resets(world.threads)).toBe(0);
    expect(world.delivered).toBeGreaterThan(5_000);
    expect(world.added).toBeGreaterThan(5_000);
    expect(world.addedSeen).toBe(world.added);
    const [requester] = world.hosts[0]!.mqtt;
    expect([...requester!.answers.values()].reduce((sum, { last }) => sum + last, 0)).toBe(
      [...requester!.sending]
        .filter(([peer]) => peer < 0x100_0000)
        .reduce((sum, [, { last }]) => sum + last, 0),
    );
  });

  it.each(seeds(2))(
    'lose nothing by broken and half-open connections, cuts and stalls (seed %i)',
    { tags: 'long' },
    seed => {
      const random = new SeededRandom(seed);
      // A random cut may last longer than a node keeps a link by default.
      const world = new World(random, ['a', 'b', 'c'], 2, { stallTicks: 200 });
      world.run(12_000, () => {
        sendAll(world, 0.1);
        const thread = world.threads[random.u32() % world.threads.length]!;
        if (random.chance(0.01)) world.break(thread);
        if (random.chance(0.002)) thread.isFrozen = true;
        if (random.chance(0.01)) for (const each of world.threads) each.isFrozen = false;
        const [a, b] = [world.hosts[random.u32() % 3]!, world.hosts[random.u32() % 3]!];
        if (a !== b && random.chance(0.001)) world.cuts.add(pair(a, b));
        if (random.chance(0.002)) world.cuts.clear();
      });
      world.cuts.clear();
      for (const thread of world.threads) thread.isFrozen = false;
      world.run(8_000);
      expect(resets(world.threads)).toBe(0);
      expectAll(world);
      expect(world.addedSeen).toBe(world.added);
    },
  );

  it.each(seeds(1))('begin anew when a thread is replaced, and say so (seed %i)', { tags: 'long' }, seed => {
    const random = new SeededRandom(seed);
    const world = new World(random, ['a', 'b', 'c'], 2);
    world.run(1_000, () => sendAll(world, 0.1));
    for (let round = 0; round < 10; round++) {
      const victim = world.threads[random.u32() % world.threads.length]!;
      const before = resets(world.threads.filter(({ host }) => host !== victim.host));
      world.restart(victim);
      world.run(1_500, () => {
        sendAll(world, 0.1);
        if (random.chance(0.01)) world.break(world.threads[random.u32() % world.threads.length]!);
      });
      expect(resets(world.threads.filter(({ host }) => host !== victim.host))).toBeGreaterThan(before);
    }
    world.run(4_000);
    expectAll(world);
  });

  it('forget a host that leaves the list, and know it under its new number when it is back', () => {
    const world = new World(new SeededRandom(5), ['a', 'b'], 1);
    const [a, b] = world.hosts as [never, never] as unknown as typeof world.hosts;
    world.run(1_000, () => sendAll(world, 0.2));
    const gone = peerOf(a!, b!);
    a!.numbers.set(b!, 0);
    a!.tell();
    expect(a!.mqtt[0]!.lost).toBe(2); // the node, and its thread that asks here
    expect(a!.mqtt[0]!.linkSet.send(gone, Buffer.alloc(1), 0, 1)).toBe(false);
    world.run(1_000, () => sendAll(world, 0.2));
    a!.see(b!);
    a!.tell();
    expect(b!.mqtt[0]!.lost).toBe(0);
    world.run(3_000, () => sendAll(world, 0.2));
    world.run(1_000);
    // Everybody hears that what was under way may be lost.
    expect(b!.mqtt[0]!.resets).toBeGreaterThan(0);
    expectAll(world);
  });

  it('keep what is sent to a host that the list does not have yet', () => {
    const world = new World(new SeededRandom(6), ['a', 'b'], 1);
    world.run(500);
    const [a, b] = world.hosts as [never, never] as unknown as typeof world.hosts;
    a!.numbers.set(b!, 0);
    a!.tell();
    a!.see(b!);
    a!.mqtt[0]!.send(peerOf(a!, b!));
    world.run(500);
    a!.tell();
    world.run(1_000);
    expectAll(world);
  });

  it('deliver the parts of a frame as one, whatever room the last slab has', () => {
    const world = new World(new SeededRandom(9), ['a', 'b'], 1);
    const [a, b] = world.hosts;
    world.run(1_000);
    const received: string[] = [];
    b.mqtt[0].onFrame = (_peer, bytes, start, end) =>
      void received.push(bytes.toString('latin1', start, end));
    const frames = [10, 40_000, 40_000, 300_000].map(bytes => ['head', 'x'.repeat(bytes), '', 'end']);
    for (const [head, ...parts] of frames.map(texts => texts.map(text => Buffer.from(text))))
      a.mqtt[0].linkSet.send(peerOf(a, b), head, 0, head.length, parts);
    world.run(5_000);
    expect(received).toEqual(frames.map(texts => texts.join('')));
  });

  it('acknowledge a few bytes only with the next frame', () => {
    const world = new World(new SeededRandom(8), ['a', 'b'], 1);
    const [a, b] = world.hosts;
    world.run(1_000);
    const [sender] = a.mqtt;
    const peer = peerOf(a, b);
    sender.send(peer);
    world.run(250);
    const write = vi.spyOn(sender.linkSet.byPeer.get(peer).connection, 'write');
    for (let n = 0; n < 10; n++) {
      sender.send(peer);
      world.run(250);
    }
    expect(write).toHaveBeenCalledTimes(10);
  });

  it('report congestion and its end, each link separately', () => {
    const world = new World(new SeededRandom(7), ['a', 'b', 'c'], 1, { bytesMax: 256 << 10 });
    const [a, b, c] = world.hosts as [never, never, never] as unknown as typeof world.hosts;
    world.run(500);
    const [sender] = a!.mqtt;
    b!.mqtt[0]!.isFrozen = true;
    for (let n = 0; n < 30; n++) {
      sender!.send(peerOf(a!, b!), 10_000);
      sender!.send(peerOf(a!, c!), 10_000);
      world.run(50);
    }
    expect(sender!.linkSet.congested(peerOf(a!, b!))).toBe(true);
    expect(sender!.linkSet.stuckTicks(peerOf(a!, b!))).toBeGreaterThan(3);
    expect(sender!.linkSet.congestedTicks(peerOf(a!, b!))).toBeGreaterThan(3);
    expect(sender!.linkSet.excessBytes(peerOf(a!, b!))).toBeGreaterThan(0);
    expect(sender!.linkSet.totalExcessBytes()).toBe(sender!.linkSet.excessBytes(peerOf(a!, b!)));
    expect(sender!.linkSet.congested(peerOf(a!, c!))).toBe(false);
    expect(sender!.drained).toBe(0);
    b!.mqtt[0]!.isFrozen = false;
    world.run(3_000);
    expect(sender!.linkSet.congested(peerOf(a!, b!))).toBe(false);
    expect(sender!.drained).toBe(1);
    expectAll(world);
  });
});

describe('a link without progress', () => {
  function open() {
    const world = new World(new SeededRandom(9), ['a', 'b'], 1);
    const [a, b] = world.hosts;
    const peer = peerOf(a, b);
    a.mqtt[0].send(peer);
    world.run(1_000);
    return { world, a, b, peer, sender: a.mqtt[0] };
  }

  it('is given up by an mqtt thread, which hears what it held, and is used again after the cut', () => {
    const { world, a, b, peer, sender } = open();
    world.cuts.add(pair(a, b));
    for (const padding of [0, 100_000, 0]) for (const thread of a.threads) thread.send(peer, padding);
    expect(sender.linkSet.isLate(peer)).toBe(false);
    world.run(6_000);
    expect([sender.linkSet.has(peer), sender.linkSet.isLate(peer)]).toEqual([true, true]);
    world.run(3_000);
    expect([sender.linkSet.has(peer), sender.lost, sender.discarded]).toEqual([false, 1, 3]);
    expect([a.match.linkSet.isStalled(peer), a.match.discarded]).toEqual([true, 0]);
    world.cuts.clear();
    world.run(3_000);
    expect(a.threads.map(({ linkSet }) => linkSet.isStalled(peer))).toEqual([false, false]);
    sender.send(peer);
    world.run(500);
    expect(sender.sending.get(peer).last).toBe(1);
    expectAll(world);
  });

  it('has much longer while its peer pushes back, and keeps what it holds', () => {
    const { world, a, b, peer, sender } = open();
    const caller = callerPeer(b.numbers.get(a), 0);
    b.mqtt[0].linkSet.hold(caller);
    sender.send(peer);
    world.run(20_000);
    expect(sender.linkSet.has(peer)).toBe(true);
    world.run(6_000);
    expect(sender.linkSet.has(peer)).toBe(false);
    b.mqtt[0].linkSet.release(caller);
    world.run(1_000);
    expect([sender.linkSet.has(peer), sender.discarded]).toEqual([true, 0]);
    expect(b.mqtt[0].lost, 'the idle link in the other direction').toBe(0);
  });
});
