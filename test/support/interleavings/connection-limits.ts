/**
 * Two threads admit and close connections under the limits of the node and of a listener, and count CONNECT packets while
 * the clock stands still. No limit may be exceeded, the whole rate must be usable, and no slot may leak.
 */
import { deepStrictEqual, ok } from 'node:assert';
import { Admission, admissionMemory } from '../../../src/broker/mqtt/connection/admission.js';
import {
  ListenerSlots,
  listenerCounts,
  listenerMemory,
} from '../../../src/broker/mqtt/connection/listener-slots.js';
import { SLOT, type Slot } from '../../../src/broker/transport/transport.js';
import { type Protocol, pairs } from './protocol.js';

const RATE = 2;

type Op = 'open' | 'close' | 'connect';

interface Case {
  readonly programs: Op[][];
  readonly nodeMax: number;
  readonly listenerMax: number;
}

const count = (all: readonly unknown[], wanted: unknown) => all.filter(each => each === wanted).length;

export const PROTOCOL: Protocol<Case> = {
  allowsRaces: false,
  cases: size =>
    pairs<Op>(size, before =>
      count(before, 'open') > count(before, 'close') ? ['open', 'close', 'connect'] : ['open', 'connect'],
    ).flatMap(programs => [1, 2].map(nodeMax => ({ programs, nodeMax, listenerMax: 3 - nodeMax }))),
  scenarioOf({ programs, nodeMax, listenerMax }) {
    const [ofNode, ofListener] = [admissionMemory(2), listenerMemory(2)];
    const admitted = new Int32Array(new SharedArrayBuffer(4));
    const limits = { connectionsMax: nodeMax, connectRatePerSecondMax: RATE };
    const nodeOf = (self: number) => new Admission(ofNode, self, limits, () => 0n);
    return {
      threads: programs.map((program, self) => thread => {
        const node = nodeOf(self);
        const listener = Object.assign(new ListenerSlots(node, ofListener, self), {
          connectionsMax: listenerMax,
        });
        const slots: Slot[] = [];
        for (const [at, op] of program.entries()) {
          if (op === 'connect') thread.notes.push(node.takeConnect());
          else if (op === 'close') {
            if (slots[0] === SLOT.ADMITTED) Atomics.sub(admitted, 0, 1);
            listener.release(slots.shift()!);
          } else {
            slots.push(listener.take());
            if (slots.at(-1) === SLOT.ADMITTED)
              ok(Atomics.add(admitted, 0, 1) < Math.min(nodeMax, listenerMax), 'a limit is exceeded');
          }
          thread.checkpoint([at, slots, listener]);
        }
      }),
      judge(notes) {
        deepStrictEqual([nodeOf(0).taken, listenerCounts(ofListener).open], [admitted[0], admitted[0]]);
        deepStrictEqual(count(notes.flat(), true), Math.min(RATE, count(programs.flat(), 'connect')));
      },
    };
  },
};
