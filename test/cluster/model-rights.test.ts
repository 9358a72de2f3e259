/** A few generated programs in which rights change, on three nodes. */
import { it } from 'vitest';
import { PRODUCTION_TIMING, useCluster } from '../support/e2e/cluster-host.js';
import { expectRightsPrograms, rightsSettings } from '../support/model/rights/rights.js';
import { cases } from '../support/seed.js';

const hosts = useCluster(rightsSettings(true), PRODUCTION_TIMING);

it('three nodes follow changes of rules, users and bans', { tags: 'long' }, () =>
  expectRightsPrograms({ nodes: hosts.map(({ broker }) => broker), takesWider: true }, 'a few', cases(4)),
);
