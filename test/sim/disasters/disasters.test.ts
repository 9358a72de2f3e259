import { describeSuite } from '../../support/sim/tiers.js';

await describeSuite('disasters');
