/** Clients wait for a full queue on real sockets. test/unit/broker/mqtt/server/read-ahead.test.ts has the other reasons for a pause. */
import { describe, expect, it, onTestFinished } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { useBroker } from '../../support/e2e/broker.js';
import { connect, type TestClient, unique, VERSIONS } from '../../support/e2e/client/client.js';
import { TRANSPORTS } from '../../support/e2e/client/wire.js';
import { eventually } from '../../support/e2e/deadline.js';
import { cases, randomFor } from '../../support/seed.js';

const JOBS = 25;
/** One WebSocket message must not be much larger than a packet may be. */
const WRITE_BYTES = 60_000;

describe.each([
  { library: 'auto', transports: TRANSPORTS },
  { library: 'ws', transports: ['ws', 'wss'] as const },
])('with the library $library', ({ library, transports }) => {
  const libraries = { 'listeners.ws.library': library, 'listeners.wss.library': library };
  const broker = useBroker({
    transports: TRANSPORTS,
    set: { ...libraries, 'admin.port': 0, 'threads.mqtt': 2, 'limits.idleProbeSeconds': 2 },
  });
  const api = new ApiClient(broker);

  /** Returns the name of a queue that is full, and makes its publishers wait. */
  async function fullQueue(): Promise<string> {
    const name = unique('crew');
    await api.send(`PUT /api/v1/queues/${name}`, {
      filter: `${name}/#`,
      messagesMax: 5,
      whenFull: 'wait',
    });
    onTestFinished(async () => void (await api.send(`DELETE /api/v1/queues/${name}`)));
    const producer = await connect(broker);
    for (let n = 0; n < JOBS; n++) producer.post(`${name}/first`, `${n}`, { qos: 1 });
    for (let n = 0; n < 5; n++) await producer.expect('puback');
    await eventually(async () => expect((await depthOf(name)).messages).toBeGreaterThan(5));
    return name;
  }

  const depthOf = async (name: string) => (await api.send(`GET /api/v1/queues/${name}`)).body.depth;
  /** The waiting readings are released at once, which may be more than the watcher's buffer takes. */
  const dropped = () => broker.metric('shoalmq_drops_total', /publisher_waiting|slow_consumer/);

  describe.each(transports)('on %s', transport => {
    const random = randomFor(`${library} ${transport}`);
    const situations = Array.from({ length: cases(2) }, () => ({
      version: random.pick(VERSIONS),
      ...random.pick([
        { count: 1_100, bytes: 4 },
        { count: 40_000, bytes: 20 },
        { count: 70, bytes: 100_000 },
      ]),
      ending: random.pick(['a close', 'silence'] as const),
    }));

    it.each(situations)(
      'version $version is heard behind $count readings of $bytes bytes, and its will follows $ending',
      async ({ version, count, bytes, ending }) => {
        const [queue, id, before] = [await fullQueue(), unique('device'), await dropped()];
        const watcher = await connect(broker, { version: 5 });
        await watcher.subscribe([`${id}/state`, `${id}/reading`], { qos: 1 });
        const will = { topic: `${id}/state`, payload: Buffer.from('offline'), qos: 1 as const };
        const device = await connect(broker, {
          transport,
          version,
          will,
          keepalive: ending === 'silence' ? 4 : 0,
        });
        device.post(`${queue}/first`, 'waits', { qos: 1 });
        await eventually(async () => {
          // The gate of the device's thread closes when the queue has answered one of its messages.
          expect((await depthOf(queue)).messages).toBeGreaterThan(5);
          await device.ping();
        });
        const reading = {
          cmd: 'publish',
          topic: `${id}/reading`,
          qos: 0,
          dup: false,
          retain: false,
        } as const;
        const packet = device.encode({ ...reading, payload: Buffer.alloc(bytes) });
        const flood = Buffer.concat(Array(count).fill(packet));
        for (let at = 0; at < flood.length; at += WRITE_BYTES)
          device.sendBytes(flood.subarray(at, at + WRITE_BYTES));
        await device.ping();
        if (ending === 'a close') device.drop();
        let arrived = 0;
        while ((await watcher.receive()).topic !== will.topic) arrived++;
        expect(arrived + (await dropped()) - before).toBe(count);
      },
    );

    it('a client stays connected although it sends more at once than a paused socket can buffer', async () => {
      const [queue, id, before] = [await fullQueue(), unique('device'), await dropped()];
      const watcher = await connect(broker, { version: 5 });
      await watcher.subscribe(`${id}/#`, { qos: 1 });
      const will = { topic: `${id}/state`, payload: Buffer.from('offline'), qos: 1 as const };
      const device = await connect(broker, { transport, version: 5, will, keepalive: 0 });
      device.post(`${queue}/first`, 'waits', { qos: 1 });
      await device.ping();
      const count = 500;
      for (let n = 0; n < count; n++) device.post(`${id}/reading`, Buffer.alloc(WRITE_BYTES));
      await device.ping();
      device.drop();
      let arrived = 0;
      while ((await watcher.receive()).topic !== will.topic) arrived++;
      expect(arrived + (await dropped()) - before).toBe(count);
    });

    it('a worker drains its queue, although it finishes each job only after a large follow-up job', async () => {
      const queue = await fullQueue();
      const worker = await connect(broker, { transport, version: random.pick(VERSIONS) });
      await worker.subscribe(`$share/${queue}/${queue}/#`, { qos: 1 });
      for (let finished = 0; finished < JOBS;) finished += await work(worker, queue);
      await eventually(async () => expect(await depthOf(queue)).toMatchObject({ messages: 0, dropped: 0 }));
    });
  });
});

/** Does one job, and returns 1 if it was a follow-up job. */
async function work(worker: TestClient, queue: string): Promise<number> {
  const { topic, messageId } = await worker.expect('publish');
  const isFirst = topic === `${queue}/first`;
  if (isFirst) await worker.publish(`${queue}/second`, Buffer.alloc(250_000), { qos: 1 });
  worker.send({ cmd: 'puback', messageId });
  return Number(!isFirst);
}
