import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { StoreReports } from '../../../../../src/admin/ops/events/store-reports.js';
import { EVENT_LOSS, EVENTS_LOST } from '../../../../../src/common/base/metrics.js';
import { MODULE } from '../../../../../src/common/contract/hosts.js';

const LOST = EVENTS_LOST + EVENT_LOSS.STORE_BACKLOG;
const EVENT = { event: 'undelivered', tenant: 'default', topic: 'x'.repeat(60_000) };
const REPORT = { events: Array(8).fill(EVENT), drops: [], losses: [['default', 2]] };

/** A node without mqtt threads, whose only peer answers when the test says so. */
function storeNode() {
  const answers: ((result: { kind: string }) => void)[] = [];
  const values = new Float64Array(LOST + 1);
  const archive: unknown[] = [];
  let receive!: (report: object) => void;
  const reports = new StoreReports({
    config: { events: { deliveryTopics: ['down/#'], names: [], webhook: {} } },
    time: { nowMs: () => 0, dates: { dateOf: () => 0 } },
    hosts: () => ({ hosts: [{ id: 2, modules: MODULE.MQTT }] }),
    use: () => ({ runner: { recordEvents: (events: unknown[]) => archive.push(...events) } }),
    nodes: { serve: () => ({ report: { request: () => new Promise(resolve => answers.push(resolve)) } }) },
    threads: {
      mqtt: [],
      block: { values },
      onReport: (_: unknown, listener: typeof receive) => (receive = listener),
      onDeath() {},
      publishToStores() {},
    },
  } as never);
  reports.setServing(true);
  return { answers, values, archive, receive };
}

it.each(['ok', 'unavailable'])('bounds the reports on their way, until the result is %s', async kind => {
  const { answers, values, archive, receive } = storeNode();
  for (let count = 0; count < 100; count++) receive(REPORT);
  const sent = answers.length;
  expect(sent).toBe(Math.ceil(2 ** 25 / 480_000));
  expect(values[LOST]).toBe((100 - sent) * 10);
  expect(archive).toHaveLength(800);

  for (const answer of answers.splice(0)) answer({ kind });
  await nextTurn();
  expect(values[LOST]).toBe((kind === 'ok' ? 100 - sent : 100) * 10);
  for (let count = 0; count < 100; count++) receive(REPORT);
  expect(answers).toHaveLength(sent);
});
