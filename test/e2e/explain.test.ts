/** A few generated situations in which Explain is compared with a real publish. */
import { expect, it } from 'vitest';
import { FULL_ABSENT_MEMBER } from '../model/explain/cases.js';
import { useComparison } from '../model/explain/explain.js';
import { ClientRunner } from '../model/explain/runner.js';
import { cases } from '../seed.js';
import { Broker, useBrokers } from './broker.js';
import { usualShape } from './shapes.js';
import { LONG } from './tiers.js';

const { settings, expectAgreement } = await useComparison('a few', 'filter');
const brokers = useBrokers();

it('Explain agrees with the broker', LONG, async () => {
  brokers.push(new Broker({ set: settings, shape: usualShape(4) }));
  await brokers[0]!.start();
  await expectAgreement(brokers, cases(16));
  const { explanation } = await new ClientRunner(brokers, FULL_ABSENT_MEMBER).run();
  expect(explanation).toMatchObject({ verdict: 'maybe', reason: 'shared-group' });
});
