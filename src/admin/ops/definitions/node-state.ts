import { createHash } from 'node:crypto';
import { hasDataFiles } from '../../../broker/config/cluster.js';
import { authOf, listenersOf, listenersUsing, strictListenersOf } from '../../../broker/config/listeners.js';
import { type LoginWarning, loginWarnings } from '../../../broker/config/login-warnings.js';
import { isLoopback } from '../../../broker/config/security.js';
import { CHAIN_NAMES, type ChainName, withChains } from '../../../broker/config/stored-chains.js';
import { BRIDGE, CHAIN, RESTORE_PAUSE } from '../../../broker/records/definitions.js';
import { prefixOf, type Records } from '../../../broker/records/records.js';
import { isCollecting } from '../../../common/contract/bridges.js';
import type { FeatureContext } from '../../control/control.js';
import { bridgesFeature } from '../bridges/feature.js';
import { AWAIT_BRIDGES } from '../bridges/thread.js';
import { recordsFeature } from '../records/feature.js';
import { serversFeature } from '../servers/feature.js';
import type { SourceFailure } from '../servers/words.js';
import { storedChains } from './stored.js';
import { CHAIN_STATUS, type ChainStatus } from './thread-messages.js';

/** One node's report on the definitions, and on the parts of its configuration that compete with them. */
export interface NodeState extends ChainStatus {
  readonly isEnabled: boolean;
  readonly servesClients: boolean;
  /** True if the node would admit clients without the stored chains after a restart, because it cannot save them. */
  readonly mayForget: boolean;
  /** The digest of the definitions that the node has saved and applied. */
  readonly digest: string;
  readonly configuredBridges: readonly string[];
  /** The configured bridges that have `paused: true`. */
  readonly pausedBridges: readonly string[];
  /** The bridges that the node runs, and whether each collects its messages already. */
  readonly running: Readonly<Record<string, boolean>>;
  /** The listeners that have sources of their own. */
  readonly exempt: Readonly<Record<ChainName, readonly string[]>>;
  /** The listeners whose configuration admits anonymous clients, whatever chain is stored. */
  readonly anonymous: readonly string[];
  readonly requiresLogins: boolean;
  readonly isLoopbackOnly: boolean;
  readonly warnings?: readonly LoginWarning[];
  readonly failures?: readonly SourceFailure[];
  readonly unknownChains?: readonly ChainName[];
  /** The listeners of the shared chain of logins that admit anonymous clients now. */
  readonly admitsAnonymous?: readonly string[];
}

export function digestOf(records: Records): string {
  const keys = [BRIDGE, CHAIN, RESTORE_PAUSE].flatMap(kind => [...records.keys(prefixOf(kind))]);
  const entries = keys.map(key => [key, records.stored.get(key)!.text]);
  return createHash('sha256').update(JSON.stringify(entries)).digest('base64');
}

/** Resolves when the definitions that the node has now are on its disk and in force in its threads. */
export async function readNodeState(
  { config, threads, use, cluster }: FeatureContext,
  timeoutMs: number,
): Promise<NodeState> {
  const { records, journal, unknownChains } = use(recordsFeature);
  const digest = digestOf(records);
  const [statuses] = await Promise.all([
    threads.requestAll(CHAIN_STATUS, undefined, timeoutMs),
    threads.requestAll(AWAIT_BRIDGES, undefined, timeoutMs),
    journal?.flushed(),
  ]);
  const listeners = config.services.mqtt.enabled ? listenersOf(config) : [];
  const namesOf = (some: typeof listeners) => some.map(({ name }) => name);
  const exemptFrom = (chain: ChainName) =>
    namesOf(listeners.filter(one => authOf(config, one)[`${chain}Section`] !== 'auth'));
  const strict = cluster === undefined ? [] : strictListenersOf(config);
  // A member of a cluster that starts without data admits nobody until it has read the records.
  const outlastsRestart = hasDataFiles(config)
    ? !CHAIN_NAMES.some(name => records.unsaved.has(prefixOf(CHAIN) + name))
    : cluster !== undefined;
  const configured = statuses[0]?.configured ?? { login: [], rights: [] };
  const login = configured.login.length === 0 ? storedChains(config, records).login : undefined;
  const admitsAnonymous = listeners.filter(listener => {
    const { loginSection, anonymous } = authOf(withChains(config, { login }), listener);
    return loginSection === 'auth' && anonymous;
  });
  return {
    isEnabled: config.admin.definitions,
    servesClients: config.services.mqtt.enabled,
    mayForget:
      !outlastsRestart &&
      listeners.length > 0 &&
      listenersUsing(config, CHAIN_NAMES).some(name => !strict.includes(name)),
    digest,
    configured,
    problem: statuses.find(({ problem }) => problem !== undefined)?.problem,
    configuredBridges: Object.keys(config.bridges),
    pausedBridges: Object.keys(config.bridges).filter(name => config.bridges[name]!.paused),
    running: Object.fromEntries(use(bridgesFeature).running.map(one => [one.name, isCollecting(one)])),
    exempt: { login: exemptFrom('login'), rights: exemptFrom('rights') },
    anonymous: namesOf(listeners.filter(one => authOf(config, one).anonymous)),
    requiresLogins: config.auth.requireLogins,
    isLoopbackOnly: listeners.every(one => one.kind === 'unix' || isLoopback(one.host)),
    warnings: loginWarnings(config, login),
    failures: use(serversFeature).failures,
    unknownChains,
    admitsAnonymous: namesOf(admitsAnonymous),
  };
}
