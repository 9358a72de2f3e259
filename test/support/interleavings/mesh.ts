/**
 * Two threads send each other frames and go to sleep, with the real mesh, ports, bell and turn loop. When both sleep, each
 * must have got the other's frames. A lost wake-up leaves a frame in a ring or in a backlog.
 */
import { deepStrictEqual, fail } from 'node:assert';
import { AsyncBell } from '../../../src/common/rings/io/async-bell.js';
import { TurnLoop } from '../../../src/common/rings/io/loop.js';
import { createMesh, Mesh, type MeshOptions } from '../../../src/common/rings/mesh.js';
import type { MeshPart } from '../../../src/common/rings/rings.js';
import { type Protocol, pairs, type Thread } from './protocol.js';
import { fill, framesOf, noteFrame, QUARTER, RING_BYTES } from './ring.js';

/** These fields do not influence what a thread with one peer does. */
const STATISTICS = new Set(['wakes', 'rings', 'fullStalls', 'turn']);

/** The callback of a socket's read or of a timer sends a frame. `idle` runs the tasks that are due. */
type Op = 'read' | 'timer' | 'idle';

interface Case {
  readonly programs: Op[][];
  /** True if the ring from the first thread to the second is full at the start. */
  readonly isFull: boolean;
  /** The options of the first thread. */
  readonly options: MeshOptions;
}

function run(thread: Thread, part: MeshPart, program: readonly Op[], options: MeshOptions): void {
  const mesh = new Mesh(part, new AsyncBell(part), (_, ...frame) => noteFrame(thread, ...frame), options);
  let at = -1;
  const checkpoint = (place: string) => thread.checkpoint([at, place, loop], STATISTICS);
  const loop: TurnLoop = new TurnLoop(mesh, () => checkpoint('flush'));
  const runTasks = (waits: boolean) => {
    do checkpoint('task');
    while (thread.runTask(waits));
  };
  runTasks(false);
  for (at = 0; at < program.length; at++) {
    const op = program[at];
    if (op === 'idle') {
      runTasks(false);
      continue;
    }
    checkpoint('send');
    if (op === 'read') loop.beginRead();
    mesh.send(1 - part.self, Buffer.from([100 + at]), 0, 1);
    if (op === 'read') loop.endRead(0);
    else loop.schedule();
  }
  runTasks(true);
  fail('the thread has no task left, and its bell is not armed');
}

const opsAfter = (before: readonly Op[]): Op[] =>
  (before.at(-1) ?? 'idle') === 'idle' ? ['read', 'timer'] : ['read', 'timer', 'idle'];

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: false,
  cases: size =>
    pairs(size, opsAfter, 0)
      .filter(programs => programs.every(program => program.at(-1) !== 'idle'))
      .flatMap(programs => [
        { programs, isFull: false, options: {} },
        { programs, isFull: true, options: { pollFramesMax: 1, holdCongested: true } },
      ]),
  scenarioOf({ programs, isFull, options }) {
    const memory = createMesh(2, RING_BYTES);
    const earlier = framesOf(new Array(isFull ? 4 : 0).fill(QUARTER));
    fill(memory.link(0, 1).outgoing, earlier);
    return {
      threads: programs.map(
        (program, self) => thread => run(thread, memory.part(self), program, self === 0 ? options : {}),
      ),
      judge(notes) {
        const [first, second] = programs.map(program =>
          program.flatMap((op, at) => (op === 'idle' ? [] : `${100 + at}`)),
        );
        deepStrictEqual(notes, [second, [...earlier.map(frame => frame.join()), ...first!]]);
      },
    };
  },
};
