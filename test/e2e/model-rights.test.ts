/** A few generated programs in which rights change, on one node. */
import { it } from 'vitest';
import { expectRightsPrograms, rightsSettings } from '../model/rights/rights.js';
import { cases } from '../seed.js';
import { useBroker } from './broker.js';
import { usualShape } from './shapes.js';

const broker = useBroker({ set: rightsSettings(false), shape: usualShape(2) });

it('a node follows changes of rules, users and bans', () =>
  expectRightsPrograms({ nodes: [broker], takesWider: false }, 'a few', cases(8)));
