import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { Reservations } from '../../../../../src/admin/ops/requests/reservations.js';

it('exactly one of several rival calls goes on, in any order of their messages', async () => {
  await fc.assert(
    fc.property(fc.scheduler(), fc.constantFrom('ab', 'abc'), async (network, ids) => {
      const travel = <T>(value: T) => network.schedule(Promise.resolve(value));
      const nodes: Reservations[] = [...ids].map(
        (_, at) =>
          new Reservations(async wanted => {
            const others = nodes.filter(other => other !== nodes[at]);
            const answers = others.map(async other => travel(other.objectsTo(await travel(wanted))));
            return (await Promise.all(answers)).includes(true);
          }),
      );
      const calls = nodes.map(async (node, at) =>
        node.reserve(
          await travel({
            id: ids[at]!,
            tenant: 't',
            responseTopic: 'result',
            match: { by: 'topic' },
          } as const),
          1_000,
        ),
      );
      const sent = (await network.waitFor(Promise.all(calls))).filter(Boolean);
      expect(sent).toHaveLength(1);
    }),
  );
});
