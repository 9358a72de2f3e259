import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { SharedInFlight } from '../../../src/mqtt/delivery/send-queue.js';
import { cases } from '../../seed.js';

it('keeps the shared messages in flight in their order, whichever are acknowledged (property)', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(12), fc.boolean()), { size: 'medium' }), steps => {
      const inFlight = new SharedInFlight();
      const model = new Map();
      for (const [at, [id, isSent]] of steps.entries()) {
        if (isSent && !model.has(id)) {
          model.set(id, { at });
          inFlight.add(id, model.get(id));
        } else {
          model.delete(id);
          inFlight.delete(id);
        }
        expect(inFlight.values()).toEqual([...model.values()]);
      }
    }),
    { numRuns: cases(20) },
  );
});
