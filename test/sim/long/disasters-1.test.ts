import { describeLongPart } from '../tiers.js';

await describeLongPart(import.meta.url);
