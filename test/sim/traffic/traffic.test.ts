import { describeSuite } from '../tiers.js';

await describeSuite('traffic');
