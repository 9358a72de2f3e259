import { z } from 'zod';
import { CHAIN } from '../../../broker/records/definitions.js';
import type { Records } from '../../../broker/records/records.js';
import { TEST_MS_MAX, type TestResult } from '../../../common/contract/bridges.js';
import type { FeatureContext } from '../../control/control.js';
import { clean, type Finding } from '../../control/finding.js';
import { NOTHING, nodeRequest, objectOf } from '../../control/nodes.js';
import { bridgesFeature } from '../bridges/feature.js';
import { type BridgeTest, TEST_BRIDGE } from '../bridges/thread.js';
import { recordsFeature } from '../records/feature.js';
import type { NodeState } from './node-state.js';
import { storedChains } from './stored.js';
import {
  ALL_RECORDS,
  CHAIN_PROBLEM,
  type ChainTrial,
  RECORDS_NEEDED,
  STORED_CHAINS,
  TRY_CHAINS,
  type TrialResult,
} from './thread-messages.js';

/** A test may first have to load a library. */
const TEST_DEADLINE_MS = 2 * TEST_MS_MAX;
const STATE_DEADLINE_MS = 3_000;

export class Definitions {
  readonly context: FeatureContext;
  readonly records: Records;
  readonly requests;
  /** The last report of each mqtt thread. */
  private readonly chainProblems: (string | undefined)[] = [];

  constructor(context: FeatureContext) {
    const { config, nodes, threads, use } = context;
    const { records, all } = use(recordsFeature);
    this.context = context;
    this.records = records;
    records.watch(CHAIN, () => threads.publish(STORED_CHAINS, storedChains(config, records)));
    threads.onReport(RECORDS_NEEDED, (_, thread) => threads.send(thread, ALL_RECORDS, all()));
    threads.onReport(CHAIN_PROBLEM, (problem, { index }) => (this.chainProblems[index] = problem));
    this.requests = nodes.serve('definitions', {
      state: nodeRequest({
        request: NOTHING,
        response: objectOf<NodeState>(),
        deadlineMs: STATE_DEADLINE_MS,
        handle: async () => (await import('./node-state.js')).readNodeState(context, STATE_DEADLINE_MS),
      }),
      testBridge: nodeRequest({
        request: objectOf<BridgeTest>(),
        response: z.array(objectOf<TestResult>()),
        deadlineMs: TEST_DEADLINE_MS,
        handle: test => threads.request(threads.mqtt[0]!, TEST_BRIDGE, test, TEST_DEADLINE_MS),
      }),
      tryChains: nodeRequest({
        request: objectOf<ChainTrial>(),
        response: z.array(objectOf<TrialResult>()),
        deadlineMs: TEST_DEADLINE_MS,
        handle: ({ client, checksServers, ...trial }) =>
          Promise.all(
            threads.mqtt.map((thread, at) =>
              threads.request(
                thread,
                TRY_CHAINS,
                at === 0 ? { ...trial, client, checksServers } : trial,
                TEST_DEADLINE_MS,
              ),
            ),
          ),
      }),
    });
  }

  /** Describes the definitions that this node cannot apply. */
  get alarm(): Pick<Finding, 'what' | 'remedy'> | undefined {
    if (this.context.use(recordsFeature).unknownChains.length > 0)
      return {
        what: 'The node refuses clients, because its cluster has stored logins or rights that it cannot read without a majority.',
        remedy: 'Start the missing nodes or repair the network; "shoalmq cluster doctor" names them.',
      };
    const ofChain = this.chainProblems.find(Boolean);
    if (ofChain !== undefined)
      return {
        what: `The node refuses clients, because it cannot apply the stored logins or rights: ${clean(ofChain)}.`,
        remedy:
          'Correct the chain or undo its last change, in the dashboard or with "shoalmq chains set" and "shoalmq chains undo".',
      };
    const [ofBridge] = this.context.use(bridgesFeature).problems;
    return (
      ofBridge && {
        what: `The node cannot apply the stored bridge ${clean(ofBridge.join(': '))}.`,
        remedy:
          'Define the bridge again, in the dashboard or with "shoalmq bridges set". Its backlog is kept meanwhile.',
      }
    );
  }
}
