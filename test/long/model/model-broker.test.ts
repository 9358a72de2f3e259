/** Generated programs run against one node, and against mosquitto, which shows that the model describes MQTT and not ShoalMQ. */
import { describe, it } from 'vitest';
import { useBroker } from '../../support/e2e/broker.js';
import { CHOSEN_SHAPE, shapeOf } from '../../support/e2e/shapes.js';
import { brokerOf, expectCases, expectPrograms, MOSQUITTO } from '../../support/model/model.js';
import { useMosquitto } from '../../support/model/mosquitto.js';
import { SHOALMQ } from '../../support/model/server.js';
import { lacksProgram } from '../../support/requirements.js';
import { cases, SEED } from '../../support/seed.js';

const SETUPS = (CHOSEN_SHAPE ? [CHOSEN_SHAPE] : [2, 4, 8, 16].map(shapeOf)).map((shape, at) => ({
  shape,
  queuesQos0: (SEED + at) % 2 === 1,
}));

describe.for(SETUPS)('with $shape.cores cores and queueQos0 $queuesQos0', ({ shape, queuesQos0 }) => {
  const name = `${shape.mqtt} threads`;

  describe('a node', () => {
    const broker = useBroker({ shape, set: { 'features.queueQos0': queuesQos0 } });
    const node = brokerOf(broker, { ...SHOALMQ, queuesQos0 });

    it('passes the programs that have found faults', () => expectCases(node, cases(1)));
    it('behaves like the model', () => expectPrograms(node, name, cases(15)));
  });

  describe.skipIf(lacksProgram('mosquitto'))('mosquitto', () => {
    const mosquitto = brokerOf(useMosquitto({ queuesQos0 }), { ...MOSQUITTO, queuesQos0 });

    it('behaves like the model', () => expectPrograms(mosquitto, name, cases(15)));
  });
});
