import { expect, it } from 'vitest';
import { bridgeFindings, reportBridges, withLosses } from '../../../../../src/admin/ops/bridges/report.js';
import { type BridgeDrop, type BridgeRow, noFlowCounts } from '../../../../../src/common/contract/bridges.js';

const HOUR_MS = 3_600_000;

function row(queueDropped: number, drop?: BridgeDrop): BridgeRow {
  const out = noFlowCounts();
  if (drop !== undefined) out.dropped[drop]++;
  const backlog = { messages: 0, bytes: 0, dropped: queueDropped };
  return {
    name: 'up',
    tenant: 't',
    url: 'mqtt://x',
    state: 'connected',
    sinceMs: 0,
    connects: 1,
    in: noFlowCounts(),
    out,
    backlog,
  };
}

/** Returns the severities that an operator sees at `nowMs`, after the bridge's node has taken `readings` a second apart. */
async function severities(readings: readonly BridgeRow[], now: BridgeRow, nowMs: number): Promise<string[]> {
  const losses = readings.reduce((before, one, at) => withLosses(before, one, at * 1_000), undefined);
  const responses = [{ id: 1, name: 'a', isSelf: true, value: [{ ...now, losses }] }];
  const session = {
    tenant: 't',
    clientId: '$bridge/up',
    queuedMessages: 0,
    queueDropped: now.backlog!.dropped,
  };
  const clients = { list: async () => ({ items: [session] }) } as never;
  const report = await reportBridges({ responses, missing: [] }, clients, nowMs);
  return bridgeFindings(report, nowMs).map(({ severity }) => severity);
}

it('a bridge is faulty for a minute after it has lost a message', async () => {
  expect(await severities([row(0)], row(5), 1_000)).toEqual(['wrong']);
  expect(await severities([row(0), row(5)], row(5), 50_000)).toEqual(['wrong']);
  expect(await severities([row(0), row(5)], row(5), HOUR_MS)).toEqual(['note']);
  expect(await severities([row(0)], row(0, 'refused'), 1_000)).toEqual(['wrong']);
});

it('a bridge is not faulty for the losses of an earlier run, or for a value that was superseded', async () => {
  expect(await severities([row(5)], row(5), 1_000)).toEqual(['note']);
  expect(await severities([row(0)], row(0, 'superseded'), 1_000)).toEqual([]);
});
