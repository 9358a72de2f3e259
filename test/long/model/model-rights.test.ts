/** Generated programs in which rights change, with both values of `auth.widerSubscriptions`. */
import { describe, it } from 'vitest';
import { useBroker } from '../../support/e2e/broker.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { drawShape, drawShapes } from '../../support/e2e/shapes.js';
import { expectRightsPrograms, rightsSettings } from '../../support/model/rights/rights.js';
import { cases } from '../../support/seed.js';

describe.for(['refuse', 'filter'])('with widerSubscriptions %s', mode => {
  const takesWider = mode === 'filter';

  describe('one node', () => {
    const broker = useBroker({ set: rightsSettings(takesWider), shape: drawShape(`rights ${mode}`) });

    it('follows changes of rules, users and bans', () =>
      expectRightsPrograms({ nodes: [broker], takesWider }, `one ${mode}`, cases(15)));
  });

  describe('three nodes', () => {
    const hosts = useCluster(rightsSettings(takesWider), {}, drawShapes(`rights ${mode}`));

    it('follow changes of rules, users and bans', () =>
      expectRightsPrograms(
        { nodes: hosts.map(({ broker }) => broker), takesWider },
        `three ${mode}`,
        cases(15),
      ));
  });
});
