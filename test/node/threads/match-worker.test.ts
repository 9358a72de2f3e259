import { MessageChannel } from 'node:worker_threads';
import { afterEach, describe, expect, it } from 'vitest';
import { ByteReader, ByteWriter } from '../../../src/base/bytes.js';
import { originOf } from '../../../src/base/io/steady-clock.js';
import { CounterBlock } from '../../../src/base/metrics.js';
import { defaultConfig } from '../../../src/config/config.js';
import { OP } from '../../../src/contract/contract.js';
import { ChangesWriter, WANTS, Want } from '../../../src/contract/interest.js';
import {
  readMatched,
  STORE_HOST,
  STORED_PART,
  writeMatch,
  writeRouteChange,
} from '../../../src/contract/routes.js';
import { runMatchWorker } from '../../../src/node/threads/match-worker.js';
import { AsyncBell } from '../../../src/shard/io/async-bell.js';
import { createMesh, Mesh } from '../../../src/shard/mesh.js';
import { shardRoute, TENANT } from '../../routes/route-calls.js';

const [MQTT, MATCH, STORE] = [0, 1, 2];

/** The match worker in this thread, and the ends of an mqtt thread and of the store, which a test plays. */
function start() {
  const memory = createMesh(3, 1 << 16);
  const replies = new Map<number, ByteReader>();
  const ends = [MQTT, STORE].map(peer => {
    const part = memory.part(peer);
    return new Mesh(part, new AsyncBell(part), (_from, bytes, at, end) => {
      const reader = new ByteReader(Buffer.from(bytes.subarray(at, end)));
      if (reader.u8() === OP.REPLY) replies.set(reader.u32(), reader);
    });
  });
  const { port1, port2 } = new MessageChannel();
  const run = runMatchWorker({
    config: defaultConfig(),
    role: 'match',
    index: 0,
    mqttPeers: [MQTT],
    hashSeed: 1,
    cpu: -1,
    matchPeer: MATCH,
    storePeers: [STORE],
    hasWork: true,
    metrics: new CounterBlock().memory,
    origin: originOf(Date.now()),
    port: port2,
    part: memory.part(MATCH),
  });
  let callId = 0;
  const tell = (from: number, op: number, fill: (writer: ByteWriter) => void) => {
    const writer = new ByteWriter().u8(op).u32(from === STORE ? 0 : ++callId);
    fill(writer);
    const end = ends[from === STORE ? 1 : 0]!;
    end.send(MATCH, writer.bytes, 0, writer.length);
    end.flush();
    return callId;
  };
  const reply = async (id: number) => {
    while (!replies.has(id)) {
      await new Promise(setImmediate);
      ends[0]!.poll();
      ends[0]!.flush();
    }
    return replies.get(id)!;
  };
  const stop = async () => {
    port1.postMessage({ kind: 'stop' });
    await run;
    port1.close();
    for (const end of ends) end.close();
  };
  return { tell, reply, stop };
}

let stop = () => Promise.resolve();
afterEach(() => stop());

describe('the match worker', () => {
  it('applies a stored subscription before it removes the live route', async () => {
    const worker = start();
    const { tell, reply } = worker;
    stop = worker.stop;
    const stored = (part: number, filter?: string) =>
      tell(STORE, OP.ROUTES_STORED, writer => {
        const changes = new ChangesWriter(writer.u8(part));
        changes.begin();
        if (filter !== undefined)
          changes.add(TENANT, Object.assign(new Want(), { filter, wants: WANTS.STORED }));
        changes.end();
      });
    stored(STORED_PART.FIRST | STORED_PART.COMPLETE);
    const ask = (topic: string) =>
      reply(tell(MQTT, OP.ROUTES_MATCH, writer => writeMatch(writer, TENANT, topic)));
    // The thread reads another ring first in each turn: sometimes this one, sometimes the store's.
    for (let trial = 0; trial < 8; trial++) {
      for (let more = 0; more < trial; more++) await ask('other');
      const filter = `t/${trial}`;
      const routes = [shardRoute(filter, 0, { wants: WANTS.ONLINE | WANTS.STORED })];
      await reply(tell(MQTT, OP.ROUTES_ADD, writer => writeRouteChange(writer, TENANT, routes)));
      // The thread stands still meanwhile.
      stored(0, filter);
      tell(MQTT, OP.ROUTES_REMOVE, writer => writeRouteChange(writer, TENANT, routes));
      const answer = await ask(filter);
      answer.u8();
      const matched = readMatched(answer);
      expect(matched.routes).toEqual([]);
      expect(matched.hosts).toEqual([expect.objectContaining({ host: STORE_HOST, wants: WANTS.STORED })]);
    }
  });
});
