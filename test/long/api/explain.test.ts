/** Explain is compared with a real publish in generated situations, on one node and on three. */
import { describe, expect, it } from 'vitest';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { drawShape, drawShapes } from '../../support/e2e/shapes.js';
import { useComparison } from '../../support/model/explain/explain.js';
import { cases } from '../../support/seed.js';

describe('on one node', async () => {
  const { settings, expectAgreement } = await useComparison('one', 'filter');
  const brokers = useBrokers();

  it('Explain agrees with the broker, and seldom says maybe', async () => {
    brokers.push(new Broker({ set: settings, shape: drawShape('explain') }));
    await brokers[0]!.start();
    const count = cases(50);
    const answers = Object.entries(await expectAgreement(brokers, count));
    console.log(Object.fromEntries(answers.sort()));
    const unsure = answers.reduce(
      (sum, [answer, times]) => sum + (answer.startsWith('maybe') ? times : 0),
      0,
    );
    expect(unsure).toBeLessThan(count / 5);
  });
});

describe('on three nodes', async () => {
  const { settings, expectAgreement } = await useComparison('three', 'refuse');
  const hosts = useCluster(settings, {}, drawShapes('explain'));

  it('Explain agrees with the broker', () =>
    expectAgreement(
      hosts.map(({ broker }) => broker),
      cases(15),
    ));
});
