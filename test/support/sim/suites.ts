/**
 * The suites of the simulator.
 *
 * | suite | simulates | checks |
 * | --- | --- | --- |
 * | `underlay` | hosts that join, fail and return | All agree on the members and the time. No healthy host is evicted. Hosts with different data stay apart. |
 * | `overlay` | agents, shared maps, messages and services | All hosts see the same state. A reliable message arrives once and in order, or is reported as undelivered. |
 * | `kv` | Raft groups | Histories are linearizable, and no acknowledged write is lost. |
 * | `ranges` | ranges that split, move and merge, and stores that return with older disks | The same holds for each client. |
 * | `sessions` | MQTT clients on nodes that crash, pause, fill their disks, are cut off and are upgraded | The guarantees of stored messages, shared groups and wills hold. While one node is down, nobody waits longer than five seconds. |
 * | `devices` | whole nodes with cuts, one-way cuts, single links, lost TCP, freezes, slow disks and flapping; devices that announce themselves, give up, move and die | No older connection ends a newer one or its session. After the heal everybody is served within 15 seconds, and each retained status is true. |
 * | `programs` | the generated programs of test/support/model on whole nodes, with drawn threads, stores and delays | A sequential server could have produced what the clients got. |
 * | `traffic` | the clients of test/support/model/life on such nodes, with stalls, slow disks, outages, cuts and kills | Nothing is lost uncounted, reordered or repeated without a cause, and each status ends true. |
 * | `disasters` | the loss of up to four nodes, and an operator who follows the doctor | No message reaches another client. The cluster serves every key again. A range that has kept its majority keeps its sessions. |
 * | `interest` | nodes and ranges that announce their subscriptions | No publish misses a subscription that was confirmed before it. |
 * | `client-ids` | client ids that are used on several nodes at once | Each id keeps one connection. The wills of a dead node are published once, and those of a live node are not. |
 * | `overload` | several tenants with floods, slow receivers and pipelined changes, on one node whose threads fall behind, and on three nodes | No client gets a foreign or damaged message. Every packet is answered, and every missing message is counted. |
 *
 * In `sessions`, client ids and live messages stay within each node, and each scenario has a twin `gateway-…` in which replicas move.
 * Whole nodes run the product's membership, links and all four kinds of threads. Their rings and their overlay are models.
 */
import { SUITE as CLIENT_IDS } from './client-ids/suite.js';
import { SUITE as DEVICES } from './devices/suite.js';
import { SUITE as DISASTERS } from './disasters/suite.js';
import { SUITE as INTEREST } from './interest/suite.js';
import { SUITE as OVERLAY } from './overlay/suite.js';
import { SUITE as OVERLOAD } from './overload/suite.js';
import type { Playable } from './playable.js';
import { SUITE as PROGRAMS } from './programs/suite.js';
import { SUITE as KV } from './raft/suite.js';
import { SUITE as RANGES } from './ranges/suite.js';
import { SUITE as SESSIONS } from './sessions/suite.js';
import { SUITE as TRAFFIC } from './traffic/suite.js';
import { SUITE as UNDERLAY } from './underlay/suite.js';

/** The scenarios of each suite, by the name that `--suite` takes. */
export const SUITES: Readonly<Record<string, readonly Playable[]>> = {
  underlay: UNDERLAY,
  overlay: OVERLAY,
  kv: KV,
  ranges: RANGES,
  sessions: SESSIONS,
  devices: DEVICES,
  programs: PROGRAMS,
  traffic: TRAFFIC,
  disasters: DISASTERS,
  interest: INTEREST,
  'client-ids': CLIENT_IDS,
  overload: OVERLOAD,
};
