/**
 * Compares Explain with a real publish. situation.ts generates the situations, and runner.ts plays them.
 *
 * After `yes` the message must arrive while nothing else changes. After `later` it must arrive only when the client
 * connects or acknowledges, the bridge connects, or the quota is lifted. After `no` it must not arrive even then.
 * A shared group's copy at QoS 0 may overtake a `later` one, if the answer says so.
 */
import { resolve } from 'node:path';
import { afterAll, beforeAll, expect } from 'vitest';
import { type Broker, freePort, type Settings } from '../../e2e/broker.js';
import { randomFor } from '../../seed.js';
import { bridgeSettings } from '../../unit/integrations/bridge/settings.js';
import { CASES } from './cases.js';
import { FarBroker } from './far-broker.js';
import { BridgeRunner, ClientRunner } from './runner.js';
import { generateBridge, generateSituation } from './situation.js';

/** A situation spends most of its time waiting for records. Each of these players has a bridge of its own. */
const BRIDGES = Array.from({ length: 16 }, (_, at) => `b${at}`);

export interface Comparison {
  readonly settings: Settings;
  /** Plays `CASES` and `count` generated situations, and returns how often Explain has given each verdict with each reason. */
  expectAgreement(nodes: readonly Broker[], count: number): Promise<Record<string, number>>;
}

/** The situations depend on the seed and on `name`. */
export async function useComparison(
  name: string,
  widerSubscriptions: 'filter' | 'refuse',
): Promise<Comparison> {
  const far = new FarBroker();
  const port = await freePort();
  beforeAll(() => far.listen(port));
  afterAll(() => far.close());
  const bridges = BRIDGES.map(bridge => {
    const own = { url: `mqtt://127.0.0.1:${port}`, tenant: bridge, clientId: bridge };
    return [bridge, { ...own, ...generateBridge(randomFor(`explain ${name} ${bridge}`)) }];
  });
  const settings = {
    'admin.port': 0,
    'auth.plugin': resolve('test/support/model/explain/plugin.mjs'),
    'auth.rights': '[{kind: rules}]',
    'auth.widerSubscriptions': widerSubscriptions,
    'limits.queueMessagesMax': 3,
    'limits.connectedQueuesBytesMax': 2 ** 26,
    ...bridgeSettings(Object.fromEntries(bridges), true),
  };
  return { settings, expectAgreement: (nodes, count) => expectAgreement(nodes, far, name, count) };
}

async function expectAgreement(nodes: readonly Broker[], far: FarBroker, name: string, count: number) {
  const generated = Array.from({ length: count }, (_, at) =>
    generateSituation(randomFor(`explain ${name} ${at}`)),
  );
  const waiting = [...CASES, ...generated].values();
  const faults: string[] = [];
  const answers: Record<string, number> = {};
  const play = async (bridge: string) => {
    for (const situation of waiting) {
      const runner =
        situation.receiver === 'bridge'
          ? new BridgeRunner(nodes, situation, far, bridge)
          : new ClientRunner(nodes, situation);
      const { explanation, fault } = await runner.run();
      const { verdict, reason, summary } = explanation;
      answers[`${verdict} ${reason}`] = (answers[`${verdict} ${reason}`] ?? 0) + 1;
      if (fault !== undefined)
        faults.push(`${summary} But ${fault} (${bridge}): ${JSON.stringify(situation)}`);
    }
  };
  await Promise.all(BRIDGES.map(play));
  expect(faults.join('\n'), `${faults.length} answers are wrong`).toBe('');
  return answers;
}
