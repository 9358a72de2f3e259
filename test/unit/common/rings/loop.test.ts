import { performance } from 'node:perf_hooks';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { AsyncBell } from '../../../../src/common/rings/io/async-bell.js';
import { TurnLoop } from '../../../../src/common/rings/io/loop.js';
import { createMesh, Mesh } from '../../../../src/common/rings/mesh.js';

describe('the turn of a read', () => {
  let meshes: Mesh[];
  let loop: TurnLoop;
  let turns: number;
  let onFrame: () => void;

  beforeEach(async () => {
    const memory = createMesh(2, 4096);
    onFrame = () => {};
    meshes = [0, 1].map(at => new Mesh(memory.part(at), new AsyncBell(memory.part(at)), () => onFrame()));
    loop = new TurnLoop(meshes[0]!, () => turns++);
    await nextTurn();
    turns = 0;
  });

  afterEach(() => {
    loop.close();
    for (const mesh of meshes) mesh.close();
  });

  /** Plays a read that begins a second after the last turn, or before that turn has ended. */
  function read(hasSlept: boolean, work = () => {}): void {
    loop.beginRead();
    work();
    loop.schedule();
    loop.endRead(performance.now() + (hasSlept ? 1000 : -1000));
  }

  it('ends at once, with its frames published, if the read has woken the thread', async () => {
    read(true, () => meshes[0]!.send(1, Buffer.alloc(8), 0, 8));
    expect([turns, meshes[1]!.poll()]).toEqual([1, 1]);
    await nextTurn();
    expect(turns).toBe(1);
  });

  it('is shared after eight reads without a sleep, until the thread sleeps again', async () => {
    for (let reads = 0; reads < 20; reads++) read(reads === 0 || reads === 19);
    expect(turns).toBe(8);
    await nextTurn();
    read(false);
    expect(turns).toBe(9);
    await nextTurn();
    read(true);
    read(false);
    expect(turns).toBe(12);
  });

  it('leaves the bell armed for frames that arrive meanwhile', async () => {
    const arrived = new Promise<void>(resolve => (onFrame = resolve));
    read(true, () => {
      meshes[1]!.send(0, Buffer.alloc(8), 0, 8);
      meshes[1]!.flush();
    });
    await arrived;
  });

  it('is not followed by an empty turn when frames have arrived', async () => {
    meshes[1]!.send(0, Buffer.alloc(8), 0, 8);
    meshes[1]!.flush();
    await new Promise<void>(resolve => {
      onFrame = () => {
        loop.schedule();
        resolve();
      };
    });
    await nextTurn();
    await nextTurn();
    expect(turns).toBe(1);
  });

  it('leaves frames for the next scheduled turn while the bell is ignored', async () => {
    let frames = 0;
    onFrame = () => frames++;
    loop.ignoresBell = true;
    loop.schedule();
    await nextTurn();
    meshes[1]!.send(0, Buffer.alloc(8), 0, 8);
    meshes[1]!.flush();
    loop.schedule();
    await nextTurn();
    expect([meshes[1]!.rings, frames]).toEqual([0, 1]);
  });

  it('goes on with a backlog that a full ring has left', async () => {
    let frames = 0;
    onFrame = () => frames++;
    read(true, () => {
      for (let i = 0; i < 20; i++) meshes[0]!.send(1, Buffer.alloc(500), 0, 500);
    });
    for (; frames < 20; await nextTurn()) meshes[1]!.poll();
    expect(meshes[0]!.congested).toBe(false);
  });
});
