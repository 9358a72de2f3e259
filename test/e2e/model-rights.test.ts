/** A few generated programs in which rights change, on one node. */
import { it } from 'vitest';
import { useBroker } from '../support/e2e/broker.js';
import { usualShape } from '../support/e2e/shapes.js';
import { expectRightsPrograms, rightsSettings } from '../support/model/rights/rights.js';
import { cases } from '../support/seed.js';

const broker = useBroker({ set: rightsSettings(false), shape: usualShape(2) });

it('a node follows changes of rules, users and bans', () =>
  expectRightsPrograms({ nodes: [broker], takesWider: false }, 'a few', cases(8)));
