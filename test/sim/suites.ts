import { SUITE as CLIENT_IDS } from './client-ids/suite.js';
import { SUITE as DEVICES } from './devices/suite.js';
import { SUITE as DISASTERS } from './disasters/suite.js';
import { SUITE as INTEREST } from './interest/suite.js';
import { SUITE as OVERLAY } from './overlay/suite.js';
import { SUITE as OVERLOAD } from './overload/suite.js';
import type { Playable } from './playable.js';
import { SUITE as KV } from './raft/suite.js';
import { SUITE as RANGES } from './ranges/suite.js';
import { SUITE as SESSIONS } from './sessions/suite.js';
import { SUITE as UNDERLAY } from './underlay/suite.js';

/** The scenarios of each suite, by the name that `--suite` takes. */
export const SUITES: Readonly<Record<string, readonly Playable[]>> = {
  underlay: UNDERLAY,
  overlay: OVERLAY,
  kv: KV,
  ranges: RANGES,
  sessions: SESSIONS,
  devices: DEVICES,
  disasters: DISASTERS,
  interest: INTEREST,
  'client-ids': CLIENT_IDS,
  overload: OVERLOAD,
};
