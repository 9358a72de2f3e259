import { Worker } from 'node:worker_threads';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  Admission,
  admissionMemory,
  releaseThreadSlots,
} from '../../../../../src/broker/mqtt/connection/admission.js';
import { SLOT, type Slot } from '../../../../../src/broker/transport/transport.js';

const BUILT = new URL('../../../../../dist/src/broker/mqtt/connection/admission.js', import.meta.url).href;

function threads(count: number, limits: { connectionsMax?: number; connectRatePerSecondMax?: number }) {
  const memory = admissionMemory(count);
  const clock = { nowNs: 5_000_000_000n };
  const whole = { connectionsMax: 10, connectRatePerSecondMax: 10, ...limits };
  const each = Array.from({ length: count }, (_, i) => new Admission(memory, i, whole, () => clock.nowNs, 2));
  return { memory, clock, each };
}

describe('slots', () => {
  it('are counted for all threads together (property)', async () => {
    const step = fc.record({ thread: fc.nat(2), takes: fc.boolean() });
    await fc.assert(
      fc.property(fc.integer({ min: 1, max: 8 }), fc.array(step, { maxLength: 80 }), (most, steps) => {
        const { each } = threads(3, { connectionsMax: most });
        const held: Slot[][] = [[], [], []];
        for (const { thread, takes } of steps) {
          const admitted = held.flat().filter(slot => slot === SLOT.ADMITTED).length;
          if (takes) {
            const slot = each[thread]!.take();
            const refusals = held.flat().filter(other => other === SLOT.REFUSAL).length;
            expect(slot).toBe(admitted < most ? SLOT.ADMITTED : refusals < 2 ? SLOT.REFUSAL : SLOT.NONE);
            if (slot !== SLOT.NONE) held[thread]!.push(slot);
          } else if (held[thread]!.length > 0) each[thread]!.release(held[thread]!.shift()!);
          expect(each[0]!.taken).toBe(held.flat().filter(slot => slot === SLOT.ADMITTED).length);
        }
      }),
    );
  });

  it('are not given out while the memory is exhausted, not even for a refusal', () => {
    const admission = threads(1, { connectionsMax: 3 }).each[0]!;
    admission.memoryWatch = { isExhausted: true };
    expect([admission.take(), admission.taken]).toEqual([SLOT.NONE, 0]);
  });

  it('of a thread that died are free again', () => {
    const { memory, each } = threads(2, { connectionsMax: 3 });
    each[0]!.take();
    each[1]!.take();
    each[1]!.take();
    expect(each[0]!.take()).toBe(SLOT.REFUSAL);
    releaseThreadSlots(memory, 1);
    expect([each[0]!.take(), each[0]!.take(), each[0]!.take()]).toEqual([1, 1, 2]);
  });

  it('are never more than the limit, however many threads ask at once', { tags: 'long' }, async () => {
    const memory = admissionMemory(2);
    const source = `
      const { workerData: { memory, thread, built }, parentPort } = require('node:worker_threads');
      import(built).then(({ Admission }) => {
        const limits = { connectionsMax: 3, connectRatePerSecondMax: 1000 };
        const admission = new Admission(memory, thread, limits, () => 0n);
        let most = 0;
        let admitted = 0;
        for (let i = 0; i < 100_000; i++) {
          if (admission.take() === 1) admitted++;
          most = Math.max(most, admitted);
          if (i % 5 === 4) while (admitted > 0) { admission.release(1); admitted--; }
        }
        let connects = 0;
        for (let i = 0; i < 100_000; i++) if (admission.takeConnect()) connects++;
        parentPort.postMessage({ most, connects });
      });`;
    const ends = await Promise.all(
      [0, 1].map(thread => {
        const worker = new Worker(source, { eval: true, workerData: { memory, thread, built: BUILT } });
        return new Promise<{ most: number; connects: number }>((done, fail) => {
          let said = { most: 0, connects: 0 };
          worker.once('message', message => {
            said = message;
          });
          worker.once('error', fail).once('exit', () => done(said));
        });
      }),
    );
    for (const { most } of ends) expect(most).toBeLessThanOrEqual(3);
    expect(new Admission(memory, 0, { connectionsMax: 1, connectRatePerSecondMax: 1 }, () => 0n).taken).toBe(
      0,
    );
    // The clock stands still, so exactly one second's worth is admitted.
    const connects = ends.reduce((sum, end) => sum + end.connects, 0);
    expect(connects).toBe(1000);
  });
});

describe('CONNECTs a second', () => {
  it('are shared by the threads as they come, a second’s worth at once', () => {
    const { each, clock } = threads(3, { connectRatePerSecondMax: 4 });
    const [first, second] = each as [Admission, Admission];
    expect([1, 2, 3, 4, 5].map(() => first.takeConnect())).toEqual([true, true, true, true, false]);
    expect(second.takeConnect()).toBe(false);
    clock.nowNs += 250_000_000n;
    expect(second.takeConnect()).toBe(true);
    expect(first.takeConnect()).toBe(false);
    clock.nowNs += 60_000_000_000n;
    expect([1, 2, 3, 4, 5].map(() => second.takeConnect())).toEqual([true, true, true, true, false]);
  });

  it('are admitted even if a thread’s share of the rate is less than one', () => {
    const { each, clock } = threads(8, { connectRatePerSecondMax: 1 });
    for (let second = 0; second < 5; second++) {
      expect(each.filter(thread => thread.takeConnect())).toHaveLength(1);
      clock.nowNs += 1_000_000_000n;
    }
  });
});
