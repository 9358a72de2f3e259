/** A sink writes to three Kafka servers, and the one that its URL names fails. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { readWhenThere, useSinkBrokers } from '../../e2e/sink-suite.js';
import { connect } from '../../support/e2e/client/client.js';
import { until } from '../../support/e2e/deadline.js';
import { Kafka, lacksKafka, PARTITIONS } from '../../support/long/sinks/kafka.js';

const TOPICS = 30;

const start = useSinkBrokers();

describe.skipIf(lacksKafka())('a bridge to a Kafka cluster', () => {
  const controller = new Kafka({ replicas: 3 });
  const [named, other] = [1, 2].map(() => new Kafka({ controller, replicas: 3 }));
  beforeAll(async () => {
    await controller.start();
    await Promise.all([named.start(), other.start()]);
  });
  afterAll(() => Promise.all([named, other, controller].map(server => server.remove())));

  it.for([
    { name: 'killed', fail: () => named.kill(), recover: () => named.start() },
    { name: 'frozen', fail: () => named.signal('SIGSTOP'), recover: () => named.signal('SIGCONT') },
  ])(
    'writes every message in order while the server of its URL is $name',
    async (fault, { onTestFinished }) => {
      const { name } = fault;
      const broker = await start({ [name]: { ...named.settings(name), timeoutMs: 5_000 } });
      const device = await connect(broker);
      let published = 0;
      const publishUntilWritten = (count: number) =>
        until(`Kafka has ${count} messages`, async () => {
          for (let topic = 0; topic < TOPICS; topic++)
            await device.publish(`${name}/${topic}`, String(published++), { qos: 1 });
          return (await broker.metric('shoalmq_bridge_messages_total')) >= count;
        });

      await publishUntilWritten(5 * TOPICS);
      onTestFinished(fault.recover);
      await fault.fail();
      await publishUntilWritten(published + 5 * TOPICS);

      const numbers = (await readWhenThere(controller, name, published)).map(({ payload }) =>
        Number(payload),
      );
      for (let topic = 0; topic < TOPICS; topic++)
        expect(numbers.filter(number => number % TOPICS === topic)).toEqual(
          Array.from({ length: published / TOPICS }, (_, round) => round * TOPICS + topic),
        );
      expect(new Set((await controller.readRaw(name)).map(({ partition }) => partition)).size).toBe(
        PARTITIONS,
      );
    },
  );
});
