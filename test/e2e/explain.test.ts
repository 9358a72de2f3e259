/** A few generated situations in which Explain is compared with a real publish. */
import { expect, it } from 'vitest';
import { Broker, useBrokers } from '../support/e2e/broker.js';
import { usualShape } from '../support/e2e/shapes.js';
import { LONG } from '../support/e2e/tiers.js';
import { FULL_ABSENT_MEMBER } from '../support/model/explain/cases.js';
import { useComparison } from '../support/model/explain/explain.js';
import { ClientRunner } from '../support/model/explain/runner.js';
import { cases } from '../support/seed.js';

const { settings, expectAgreement } = await useComparison('a few', 'filter');
const brokers = useBrokers();

it('Explain agrees with the broker', LONG, async () => {
  brokers.push(new Broker({ set: settings, shape: usualShape(4) }));
  await brokers[0]!.start();
  await expectAgreement(brokers, cases(16));
  const { explanation } = await new ClientRunner(brokers, FULL_ABSENT_MEMBER).run();
  expect(explanation).toMatchObject({ verdict: 'maybe', reason: 'shared-group' });
});
