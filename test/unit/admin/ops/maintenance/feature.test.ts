import { expect, it, onTestFinished, vi } from 'vitest';
import { NodeMaintenance } from '../../../../../src/admin/ops/maintenance/feature.js';
import type { Drain } from '../../../../../src/admin/ops/maintenance/plan.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const DRAIN: Drain = { kind: 'drain', noticeMs: 0, clientsPerSecond: 500, isForGood: false };

it('a node is drained only when the QoS 0 messages of its former clients are queued', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
  onTestFinished(() => void vi.useRealTimers());
  const broker = new Broker({ features: { queueQos0: true } });
  const serve = vi.fn();
  const maintenance = new NodeMaintenance({
    env: { clock: { monotonicMs: () => 0 }, log: { info() {} } },
    nodes: { serve, follow() {} },
    groups: { all: [] },
    threads: { mqtt: [{ block: broker.shards[0]!.counters }], publish() {} },
  } as never);
  const { handle } = serve.mock.calls[0]![1].order;
  const phaseLater = async () => {
    broker.pump();
    await vi.advanceTimersByTimeAsync(1_000);
    return handle({ order: { kind: 'look' } }).phase;
  };
  const backend = broker.connect({ clean: false, expiry: 600 });
  backend.subscribe('t');
  broker.hold(broker.storePeer);
  backend.cut();
  handle({ order: DRAIN });
  expect(await phaseLater()).toBe('ranges');
  broker.release(broker.storePeer);
  expect(await phaseLater()).toBe('drained');
  maintenance.close();
  broker.close();
});
