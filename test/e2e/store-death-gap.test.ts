import { expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { threadBreaker } from '../support/e2e/breakage.js';
import { useBroker } from '../support/e2e/broker.js';
import { eventually } from '../support/e2e/deadline.js';

/** It follows the two mqtt threads and the match thread. */
const STORE_THREAD = 4;
const breaker = threadBreaker();
const broker = useBroker({
  logsErrors: true,
  env: breaker.env,
  set: { 'threads.mqtt': 2, 'admin.port': 0, 'log.level': 'info', 'events.deliveryTopics': 'down/#' },
});

it('the death of a store thread is a gap for the tenants that record events, and its orderly end is none', async () => {
  const crashesOf = async (tenant: string) => {
    const { body } = await new ApiClient(broker).send(`GET /api/v1/archive/messages?tenant=${tenant}`);
    return body.gaps.filter(({ reason }: { reason: string }) => reason === 'crash');
  };
  const api = new ApiClient(broker);
  await api.send('PUT /api/v1/archive', { filters: ['$SYS/brokers/#'] });
  await api.send('PUT /api/v1/archive?tenant=plain', { filters: ['#'] });
  const orderedAtMs = (await api.send('GET /api/v1/archive')).body.nowMs;
  breaker.break(STORE_THREAD);
  await eventually(() => expect(broker.log()).toMatch(/apply-0.*runs again/));
  await eventually(async () => expect(await crashesOf('default')).toHaveLength(1));
  const { gaps } = (await api.send('GET /api/v1/archive/timeline?clientId=tracker')).body;
  const [gap] = await crashesOf('default');
  expect(gaps).toContainEqual(gap);
  expect(gap.toMs).toBeGreaterThan(orderedAtMs);
  expect(await crashesOf('plain')).toEqual([]);

  await broker.stop();
  await broker.launch();
  expect(await crashesOf('default')).toEqual([gap]);
});
