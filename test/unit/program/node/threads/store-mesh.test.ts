import { describe, expect, it, onTestFinished } from 'vitest';
import { AsyncBell } from '../../../../../src/common/rings/io/async-bell.js';
import { createMesh, Mesh } from '../../../../../src/common/rings/mesh.js';
import { StoreMesh } from '../../../../../src/program/node/threads/store-mesh.js';
import { WriteBarrier } from '../../../../../src/storage/kv/propose/write-barrier.js';

const [STORE, SIBLING] = [0, 1];
const FRAME = new Uint8Array(20);
const POLL_FRAMES_MAX = 16;

/** A store's mesh and write barrier, with a sibling and `threads` further peers. */
class World {
  isBehind = false;
  isHeld = false;
  read = 0;
  nowMs = 0;
  readonly store: StoreMesh;
  readonly barrier: WriteBarrier;
  readonly answers: number[] = [];
  private readonly peers: Mesh[];

  constructor(threads: number) {
    const memory = createMesh(2 + threads, 1 << 14);
    const [isBehind, isHeld] = [() => this.isBehind, () => this.isHeld];
    this.store = new StoreMesh(memory.part(STORE), POLL_FRAMES_MAX, () => this.read++, isBehind, isHeld, [
      SIBLING,
    ]);
    this.peers = Array.from({ length: 1 + threads }, (_, at) => memory.part(1 + at)).map(
      part => new Mesh(part, new AsyncBell(part), () => undefined),
    );
    onTestFinished(() => this.store.close());
    this.barrier = new WriteBarrier(
      this.store,
      { peers: () => [], request: () => undefined, respond: (_, round) => this.answers.push(round) },
      { whenDone: run => run(), marks: () => new Map(), lacks: () => false },
      () => this.nowMs,
    );
  }

  send(from: number, frames: number): void {
    const peer = this.peers[from - 1]!;
    for (let sent = 0; sent < frames; sent++) peer.send(STORE, FRAME, 0, FRAME.length);
    peer.flush();
  }

  turns(count: number): void {
    for (let turn = 0; turn < count; turn++) {
      this.store.poll();
      this.barrier.polled();
    }
  }
}

describe('a write barrier', () => {
  it.each([1, 5, 11])('ends only after the last frame that %i threads have sent before it', threads => {
    const world = new World(threads);
    for (let thread = 0; thread < threads; thread++) world.send(2 + thread, 300);
    let readAtEnd: number | undefined;
    world.barrier.after(() => (readAtEnd = world.read));
    world.turns(300);
    expect(readAtEnd).toBe(300 * threads);
  });

  it('does not wait for the frames that follow it', () => {
    const world = new World(1);
    world.send(2, POLL_FRAMES_MAX);
    world.barrier.onRequest(7, 1);
    world.send(2, 300);
    world.turns(1);
    expect(world.answers).toEqual([1]);
  });

  it.each(['isHeld', 'isBehind'] as const)(
    'waits for unread frames while %s, and asks for no turns',
    state => {
      const world = new World(1);
      world.send(2, 1);
      world[state] = true;
      world.barrier.onRequest(7, 1);
      world.turns(10);
      expect([world.answers, world.barrier.isWaiting]).toEqual([[], false]);
      world[state] = false;
      world.turns(1);
      expect(world.answers).toEqual([1]);
    },
  );

  it('does not wait for the frames of a thread that has died', () => {
    const world = new World(1);
    world.send(2, 1);
    world.barrier.onRequest(7, 1);
    world.store.remove(2);
    world.turns(1);
    expect(world.answers).toEqual([1]);
  });

  it('forgets a request that its sender has given up', () => {
    const world = new World(1);
    world.send(2, 1);
    world.barrier.onRequest(7, 1);
    world.nowMs = 1000;
    world.barrier.tick();
    world.barrier.onRequest(7, 2);
    world.turns(1);
    expect(world.answers).toEqual([2]);
  });
});

it('a store that is behind reads only its siblings and sleeps, until it has caught up', () => {
  const world = new World(1);
  const { store } = world;
  world.send(SIBLING, 2);
  world.send(2, 3);
  world.isBehind = true;
  expect([store.poll(), store.more, store.sleep()]).toEqual([2, false, true]);
  expect(store.poll()).toBe(0);
  world.isBehind = false;
  expect([store.sleep(), store.poll()]).toEqual([false, 3]);
});
