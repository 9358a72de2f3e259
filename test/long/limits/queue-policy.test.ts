/** No backlog harms another: generated settings, quotas, shapes and neighbours of a backend, on real nodes. */
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { findAdmin } from '../../../src/admin/api/io/client.js';
import { loadConfig } from '../../../src/broker/config/config.js';
import { Broker } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { Operator } from '../../support/e2e/operator.js';
import { shapeOf } from '../../support/e2e/shapes.js';
import { cases, randomFor } from '../../support/seed.js';

const QUOTA = 4_000_000;
const BACKEND_MESSAGES = 2000;
/** Every stored queue holds this many messages. */
const LIMIT = 1000;
const ROUND = 250;
const BUDGETS = { default: undefined, raised: 2 ** 30, lowered: 2 ** 26 };
const PERSISTENT = { version: 4, keepalive: 0, clean: false } as const;

interface Case {
  readonly neighbour: 'away' | 'stalled' | 'letters';
  readonly hasQuota: boolean;
  readonly budget: keyof typeof BUDGETS;
  readonly cores: number;
  readonly nodes: number;
}

/** The first cases of every seed have the combinations that release 0.5.0 got wrong. */
const FIXED: readonly Partial<Case>[] = [
  { neighbour: 'away', hasQuota: true },
  { neighbour: 'letters', hasQuota: true },
  { neighbour: 'away', hasQuota: false, budget: 'raised', cores: 8, nodes: 1 },
];

function generate(at: number): Case {
  const random = randomFor(`queue policy on nodes ${at}`);
  const nodes = at % 5 === 4 ? 3 : 1;
  return {
    neighbour: random.pick(['away', 'stalled', 'letters']),
    hasQuota: random.chance(0.5),
    budget: random.pick(['default', 'raised', 'lowered']),
    cores: nodes === 1 ? random.pick([2, 8]) : 2,
    nodes,
    ...FIXED[at],
  };
}

function useNodes({ budget, cores, nodes }: Case): () => [Broker[], Operator] {
  const bytes = BUDGETS[budget];
  const set = bytes === undefined ? {} : { 'limits.connectedQueuesBytesMax': bytes };
  if (nodes > 1) {
    const hosts = useCluster(set);
    return () => [hosts.map(({ broker }) => broker), new Operator(hosts[0])];
  }
  const broker = new Broker({
    set: { ...set, 'admin.enabled': true, 'admin.port': 0 },
    shape: shapeOf(cores),
  });
  beforeAll(() => broker.start());
  afterAll(async () => {
    await broker.stop();
    broker.removeFiles();
  });
  const config = () => loadConfig({ set: [`node.dataDir=${join(broker.dataDir, 'data')}`], env: {} });
  return () => [[broker], new Operator({ port: findAdmin(config(), {}) })];
}

describe.each(Array.from({ length: cases(10) }, (_, at) => generate(at)))('%j', one => {
  const started = useNodes(one);

  it('a backend that falls behind keeps its messages', async ({ annotate }) => {
    const [nodes, operator] = started();
    const { neighbour, hasQuota } = one;
    const payload = Buffer.alloc(hasQuota ? 1000 : 10_000);
    if (hasQuota) await operator.ask('PUT /tenants/default', {}, { quotas: { queuedBytesMax: QUOTA } });
    const sensor = await connect(nodes[0], { version: 4, keepalive: 0 });
    const publish = async (topic: string, count: number) => {
      for (let sent = 0; sent < count; sent += ROUND) {
        for (let n = 0; n < ROUND; n++) sensor.post(topic, payload, { qos: 1 });
        for (let n = 0; n < ROUND; n++) await sensor.expect('puback');
      }
    };
    const heldBy = async (clientId: string): Promise<number> =>
      (await operator.ask(`GET /clients/${clientId}`)).queuedMessages;
    const usedBytes = async (): Promise<number> =>
      (await operator.ask('GET /tenants/default')).usage.queuedBytes;

    let neighbourMessages = 0;
    if (neighbour === 'letters') {
      const names = [...'abcde'];
      for (const name of names)
        await operator.ask(`PUT /queues/${name}`, {}, { filter: `jobs/${name}`, ageSecondsMax: 1 });
      /** Each job becomes a dead letter, or stays in its queue while the report says that there is no room. */
      const haveSettled = async (published: number) => {
        const { items } = await operator.ask('GET /dead-letters');
        for (const [at, name] of names.entries()) {
          const { depth } = await operator.ask(`GET /queues/${name}`);
          expect(depth.messages + items[at].messages).toBe(published);
          expect(depth.messages === 0 || (hasQuota && items[at].isFull)).toBe(true);
        }
      };
      for (let round = 0; round < 4; round++) {
        for (const name of names) await publish(`jobs/${name}`, ROUND);
        await eventually(() => haveSettled((round + 1) * ROUND));
      }
    } else {
      const device = await connect(nodes.at(-1)!, { ...PERSISTENT, clientId: 'neighbour' });
      await device.subscribe('other', { qos: 1 });
      if (neighbour === 'away') await device.disconnect();
      else device.wire.pause();
      for (let round = 0; round < 10; round++) {
        await publish('other', 2 * ROUND);
        neighbourMessages = await heldBy('neighbour');
        if (hasQuota)
          await eventually(async () =>
            expect(await usedBytes()).toBeGreaterThan(neighbourMessages * payload.length),
          );
      }
      if (neighbour === 'stalled') device.wire.resume();
    }

    const backend = await connect(nodes.at(-1)!, { ...PERSISTENT, clientId: 'backend' });
    await backend.subscribe('data', { qos: 1 });
    await publish('data', BACKEND_MESSAGES);
    if (hasQuota) expect(await usedBytes()).toBeLessThan(3 * QUOTA);
    let [received, hasEnded] = [0, false];
    backend.handler = ({ cmd, messageId, payload }) => {
      if (cmd !== 'publish') return;
      hasEnded = String(payload) === 'end';
      if (!hasEnded) received++;
      if (messageId !== undefined) backend.send({ cmd: 'puback', messageId });
    };
    for (const packet of backend.unread.splice(0)) backend.handler(packet);
    await eventually(async () => expect((await operator.ask('GET /clients/backend')).queuedBytes).toBe(0));
    sensor.post('data', 'end', { qos: 0 });
    await until('the backend has its messages', () => hasEnded);
    await annotate(`backend ${received}, neighbour ${neighbourMessages}`);
    // Connected clients share the unused quota, of which a stalled one has left nothing.
    expect(received).toBeGreaterThanOrEqual(hasQuota && neighbour === 'stalled' ? LIMIT : BACKEND_MESSAGES);
    expect(neighbourMessages).toBeGreaterThanOrEqual(neighbour === 'letters' ? 0 : LIMIT);
  });
});
