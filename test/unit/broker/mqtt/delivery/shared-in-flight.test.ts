import * as fc from 'fast-check';
import { generate } from 'mqtt-packet';
import { expect, it } from 'vitest';
import { SharedInFlight } from '../../../../../src/broker/mqtt/delivery/shared-in-flight.js';
import { cases } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

it('keeps the shared messages in flight in their order, whichever are acknowledged (property)', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(12), fc.boolean()), { size: 'medium' }), steps => {
      const inFlight = new SharedInFlight();
      const model = new Map();
      for (const [at, [id, isSent]] of steps.entries()) {
        if (isSent && !model.has(id)) {
          model.set(id, { at });
          inFlight.add(id, model.get(id), 1);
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

it("another member gets exactly the unacknowledged messages of a member's batches (property)", async () => {
  const acknowledged = fc.shuffledSubarray(Array.from({ length: 40 }, (_, at) => at));
  await fc.assert(
    fc.property(acknowledged, numbers => {
      const broker = new Broker();
      const join = () => {
        const member = broker.connect({ version: 4 });
        member.subscribe('$share/g/t', { qos: 1 });
        return member;
      };
      const member = join();
      const publisher = broker.connect({ version: 4 });
      const packetOf = at =>
        generate({ cmd: 'publish', topic: 't', qos: 1, messageId: at + 1, payload: `${at}` });
      for (const from of [0, 10, 20, 30]) {
        publisher.socket.send(Buffer.concat(Array.from({ length: 10 }, (_, at) => packetOf(from + at))));
        broker.pump();
      }
      const sent = member.socket.packets.splice(0);
      for (const at of numbers)
        member.socket.send(generate({ cmd: 'puback', messageId: sent[at].messageId }));
      broker.pump();
      const other = join();
      member.cut();
      broker.advance(200);
      const expected = sent.filter((_, at) => !numbers.includes(at)).map(({ payload }) => String(payload));
      expect([sent.length, other.payloads()]).toEqual([40, expected]);
      broker.close();
    }),
    { numRuns: cases(10) },
  );
});
