/** Generated programs run against one node, and against mosquitto, which shows that the model describes MQTT and not ShoalMQ. */
import { describe, it } from 'vitest';
import { useBroker } from '../e2e/broker.js';
import { brokerOf, expectCases, expectPrograms, MOSQUITTO } from '../model/model.js';
import { useMosquitto } from '../model/mosquitto.js';
import { lacksProgram } from '../requirements.js';
import { cases } from '../seed.js';

describe.for([1, 3])('a node with %i mqtt threads', threads => {
  const broker = useBroker({ set: { 'threads.mqtt': threads } });

  it('passes the programs that have found faults', () => expectCases(brokerOf(broker), cases(1)));
  it('behaves like the model', () => expectPrograms(brokerOf(broker), `${threads} threads`, cases(15)));
});

describe.skipIf(lacksProgram('mosquitto'))('mosquitto', () => {
  const mosquitto = useMosquitto();

  it('behaves like the model', () => expectPrograms(brokerOf(mosquitto, MOSQUITTO), 'mosquitto', cases(20)));
});
