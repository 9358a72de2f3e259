import { expect, it } from 'vitest';
import {
  NODE_LOAD_MAX,
  TENANT_LOAD_MAX,
  WaitingCalls,
} from '../../../../../src/admin/ops/requests/waiting-calls.js';

/** Returns the calls of a node whose mqtt thread answers nothing until it dies. */
function stalledNode() {
  let die!: (error: Error) => void;
  const death = new Promise((_, reject) => (die = reject));
  const calls = new WaitingCalls({
    config: { rpc: {}, services: { mqtt: {} } },
    nodes: { serve: () => ({}) },
    threads: { mqtt: [{}], request: () => death, send: () => undefined },
  } as never);
  const ask = (tenant: string, payloadBase64: string) =>
    calls.ask(
      { tenant, match: { by: 'correlation-data' }, message: { payloadBase64 } } as never,
      new AbortController().signal,
    );
  return { calls, ask, die };
}

it.each([
  { by: 'number', payload: '', each: TENANT_LOAD_MAX.calls },
  { by: 'size', payload: 'x'.repeat(TENANT_LOAD_MAX.bytes / 8 - 100), each: 8 },
])(
  'calls are bounded in $by for each tenant and for the node, and end with their thread',
  { tags: ['slow'] },
  async ({ payload, each }) => {
    const { calls, ask, die } = stalledNode();
    const waiting: Promise<unknown>[] = [];
    const full = (owner: string) => ({ kind: 'too-many', message: expect.stringContaining(owner) });
    for (let tenant = 0; tenant < NODE_LOAD_MAX.calls / TENANT_LOAD_MAX.calls; tenant++) {
      for (let i = 0; i < each; i++) waiting.push(ask(`t${tenant}`, payload));
      expect(await ask(`t${tenant}`, payload)).toEqual(full('this tenant'));
    }
    expect(await ask('last', payload)).toEqual(full('all tenants'));
    die(new Error('the thread has ended'));
    await Promise.all(waiting);
    expect([calls.count, calls.outcomes.get('unavailable')]).toEqual([0, waiting.length]);
    expect(await ask('t0', payload)).toMatchObject({ kind: 'unavailable' });
  },
);
