/** Generated programs run against one node, and against mosquitto, which shows that the model describes MQTT and not ShoalMQ. */
import { describe, it } from 'vitest';
import { useBroker } from '../e2e/broker.js';
import { CHOSEN_SHAPE, shapeOf } from '../e2e/shapes.js';
import { brokerOf, expectCases, expectPrograms, MOSQUITTO } from '../model/model.js';
import { useMosquitto } from '../model/mosquitto.js';
import { lacksProgram } from '../requirements.js';
import { cases } from '../seed.js';

describe.for(CHOSEN_SHAPE ? [CHOSEN_SHAPE] : [2, 4, 8, 16].map(shapeOf))(
  'a node with the threads of $cores cores',
  shape => {
    const broker = useBroker({ shape });

    it('passes the programs that have found faults', () => expectCases(brokerOf(broker), cases(1)));
    it('behaves like the model', () => expectPrograms(brokerOf(broker), `${shape.mqtt} threads`, cases(15)));
  },
);

describe.skipIf(lacksProgram('mosquitto'))('mosquitto', () => {
  const mosquitto = useMosquitto();

  it('behaves like the model', () => expectPrograms(brokerOf(mosquitto, MOSQUITTO), 'mosquitto', cases(20)));
});
