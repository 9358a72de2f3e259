/** One of three nodes is frozen with SIGSTOP. */
import { describe, expect, it } from 'vitest';
import { connect, sleep, unique } from '../support/e2e/client/client.js';
import {
  type ClusterHost,
  expectReplicated,
  expectWhole,
  PRODUCTION_TIMING,
  useCluster,
} from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';

describe('a node that stays frozen until the others declare it dead', () => {
  const hosts = useCluster();

  it('loses its sessions to the others, and rejoins with its identity and without their connections', async () => {
    const [a, b, c] = hosts;
    const [topic, clientId] = [unique('orders/'), unique('device')];
    const session = { version: 5, clientId, clean: false, expiry: 600 } as const;
    const old = await connect(c.broker, session);
    await old.subscribe(topic, { qos: 1 });
    const { id } = (await c.members()).self;
    c.signal('SIGSTOP');
    for (const host of [a, b])
      await eventually(async () => expect((await host.members()).lost).toMatchObject([{ name: 'c' }]));
    const writer = await connect(a.broker);
    await writer.publish(topic, 'while frozen', { qos: 1 });
    const moved = await eventually(() => connect(b.broker, session));
    expect(moved.connack.sessionPresent).toBe(true);
    await moved.receive({ payload: 'while frozen' });

    c.signal('SIGCONT');
    await old.ended();
    await expectWhole(hosts);
    await expectReplicated(hosts);
    expect((await c.members()).self.id).toBe(id);
    await (await connect(c.broker)).publish(topic, 'afterwards', { qos: 1 });
    await moved.receive({ payload: 'afterwards' });
  });
});

describe('a node that freezes for a second again and again', { tags: 'long' }, () => {
  // The doctor names a node after half a second at any time scale. At a smaller scale such a node would count as dead.
  const hosts = useCluster({}, PRODUCTION_TIMING);
  const FROZEN_MS = 1_000;
  /** In this time the node reads and answers what has arrived meanwhile. */
  const AWAKE_MS = 150;
  const SUBSCRIPTIONS_MIN = 4;

  /** Freezes and thaws `host` in turn. Returns a function that ends this and resolves when the node runs again. */
  function stutter(host: ClusterHost): () => Promise<void> {
    let isOver = false;
    const loop = (async () => {
      while (!isOver) {
        host.signal('SIGSTOP');
        await sleep(FROZEN_MS);
        host.signal('SIGCONT');
        await sleep(AWAKE_MS);
      }
    })();
    return () => {
      isOver = true;
      return loop;
    };
  }

  /** Returns the doctor's findings about subscriptions that node c has not confirmed. */
  async function complaints(host: ClusterHost): Promise<string[]> {
    const findings = await host.findings();
    return findings.map(({ what }) => what).filter(what => /\bc\b.* has not confirmed/.test(what));
  }

  it('delays SUBACKs until it knows the subscription, and the doctor names it', async () => {
    const [a, b, c] = hosts;
    const reader = await connect(a.broker);
    const writers = [await connect(b.broker), await connect(c.broker)];
    const recover = stutter(c);
    try {
      let isNamed = false;
      const named = eventually(async () =>
        expect(await complaints(a)).toEqual([expect.stringContaining('SUBACKs wait for c')]),
      ).finally(() => {
        isNamed = true;
      });
      const delivered = (async () => {
        for (let i = 0; i < SUBSCRIPTIONS_MIN || !isNamed; i++) {
          const topic = unique('late/');
          await reader.subscribe(topic);
          for (const writer of writers) writer.post(topic, 'x');
          for (const _ of writers) await reader.receive({ topic });
        }
      })();
      await Promise.all([named, delivered]);
    } finally {
      await recover();
    }
    await expectWhole(hosts);
    await eventually(async () => expect(await complaints(a)).toEqual([]));
  });
});
