/** A call ends at its time-out, whichever node or thread is frozen. The clock is simulated. */
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { Exchanges } from '../../../../../src/admin/ops/requests/exchanges.js';
import type { DeviceRequest, TimedRequest } from '../../../../../src/admin/ops/requests/thread-messages.js';
import { WaitingCalls } from '../../../../../src/admin/ops/requests/waiting-calls.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const REQUEST: DeviceRequest = {
  tenant: 'default',
  message: { topic: 'lamp/get', payloadBase64: '', qos: 0 },
  responseTopic: 'lamp/state',
  correlationDataBase64: 'aWQ=',
  timeoutSeconds: 4,
  match: { by: 'topic' },
};

beforeEach(() => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] }));
afterEach(() => void vi.useRealTimers());

const after = <T>(ms: number, value: T) => new Promise<T>(resolve => setTimeout(resolve, ms, value));

type Thread = (timed: TimedRequest, deadlineMs: number) => Promise<unknown>;

/** Makes a call on a node whose only peer is frozen, and returns how and when it ends. */
async function callBesideFrozenNode(thread: Thread | undefined) {
  const reserve = { requestAll: (_, { deadlineMs = 3_000 }) => after(deadlineMs, { responses: [] }) };
  const ask = { requestAny: (_, { deadlineMs }) => after(deadlineMs, { kind: 'deadline' }) };
  const calls = new WaitingCalls({
    config: { rpc: {}, services: { mqtt: {} } },
    nodes: { serve: () => ({ reserve, ask }) },
    threads: { mqtt: thread ? [{}] : [], request: (_, __, timed, ms) => thread!(timed, ms), send() {} },
  } as never);
  const startMs = performance.now();
  const ended = calls
    .ask(REQUEST, new AbortController().signal)
    .then(({ kind }) => ({ kind, afterMs: performance.now() - startMs }));
  await vi.advanceTimersByTimeAsync(60_000);
  return ended;
}

it('a request is published within half of its time-out, although no node confirms anything', async () => {
  const broker = new Broker();
  onTestFinished(() => broker.close());
  const device = broker.connect({ version: 5 });
  device.subscribe('lamp/get');
  // Until the test lets the threads run, the match thread does not confirm the subscription to the response.
  const shard = broker.shards[0]!;
  let publishedMs = Number.NaN;
  const ownTurn = async () => void (publishedMs = performance.now());
  const exchanges = new Exchanges(shard, { ownTurn } as never);
  const startMs = performance.now();
  expect(await callBesideFrozenNode(timed => exchanges.run(timed))).toEqual({
    kind: 'timed-out',
    afterMs: 4_000,
  });
  expect(publishedMs - startMs).toBe(2_000);
  broker.pump();
  device.take('publish', { topic: 'lamp/get', properties: { messageExpiryInterval: 2 } });
});

it('a call does not wait for its own stalled thread', async () => {
  const stalled: Thread = (_, ms) => after(ms, 0).then(() => Promise.reject(new Error('no answer')));
  expect(await callBesideFrozenNode(stalled)).toEqual({ kind: 'timed-out', afterMs: 4_500 });
});

it('a node without the mqtt module does not wait for the frozen node that has its call', async () => {
  expect(await callBesideFrozenNode(undefined)).toEqual({ kind: 'timed-out', afterMs: 4_500 });
});
