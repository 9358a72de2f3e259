import type { Access } from '../../../broker/auth/auth.js';
import { inOneStep } from '../../../broker/auth/chain/login-chain.js';
import type { Auth } from '../../../broker/auth/io/open-auth.js';
import type { Config } from '../../../broker/config/config.js';
import { listenersUsing } from '../../../broker/config/listeners.js';
import {
  CHAIN_NAMES,
  type ChainName,
  configuredSources,
  type StoredChains,
  withChains,
} from '../../../broker/config/stored-chains.js';
import { applyAccess } from '../../../broker/records/access.js';
import { permitAll, REFUSE, refuse, UnavailableError } from '../../../common/plugin/plugin.js';
import type { ThreadContext, ThreadFeature, ThreadHooks } from '../../control/worker.js';
import { renewAuthBehindGate } from '../records/renew-auth.js';
import {
  ALL_RECORDS,
  CHAIN_PROBLEM,
  CHAIN_STATUS,
  type ChainTrial,
  RECORDS_NEEDED,
  STORED_CHAINS,
  TRY_CHAINS,
  type TrialResult,
} from './thread-messages.js';

const NOT_APPLIED = 'this node cannot apply the stored logins or rights';

/** These hooks admit nobody and decide nothing, so clients go to another node and wills wait. */
const CLOSED: Access = {
  authenticator: inOneStep(() => refuse(REFUSE.SERVER_UNAVAILABLE, NOT_APPLIED)),
  authorizer: { ...permitAll, decide: () => Promise.reject(new UnavailableError(NOT_APPLIED)) },
  logins: { all: new Set(), first: { link: '', source: '' }, anonymous: '' },
};

export const definitionsInThread: ThreadFeature = context => new ThreadChains(context);

/** Puts the stored chains in force in one mqtt thread. */
class ThreadChains implements ThreadHooks {
  private readonly context: ThreadContext;
  private chains: StoredChains = {};
  private applied: Promise<void> = Promise.resolve();
  private readonly problems = new WeakMap<Auth, string>();
  /** True once the thread's copy of the users has received all records. */
  private hasAllUsers = false;
  private readonly awaitingRecords: (() => void)[] = [];

  constructor(context: ThreadContext) {
    const { main } = context;
    this.context = context;
    main.on(STORED_CHAINS, chains => (this.applied = this.apply(chains)));
    main.on(TRY_CHAINS, trial => this.try(trial));
    main.on(ALL_RECORDS, records => {
      applyAccess(context.auth.stored, records);
      this.awaitingRecords.shift()?.();
    });
    main.on(CHAIN_STATUS, async () => {
      await this.applied;
      const { config, auth } = context;
      const configured = {
        login: sourcesOf(config, auth, 'login'),
        rights: sourcesOf(config, auth, 'rights'),
      };
      return { configured, problem: this.problems.get(auth) };
    });
  }

  private async apply(chains: StoredChains): Promise<void> {
    this.chains = chains;
    await renewAuthBehindGate(this.context);
    this.reload();
  }

  reload(): void {
    this.context.main.report(CHAIN_PROBLEM, this.problems.get(this.context.auth));
  }

  async extendAuth(config: Config, configured: Auth): Promise<Auth> {
    const chains = usedChains(config, configured, this.chains);
    const names = CHAIN_NAMES.filter(name => name in chains);
    if (names.length === 0) return configured;
    const auth = await this.open(config, chains);
    if (typeof auth !== 'string') {
      await configured.close();
      return auth;
    }
    const byListener = new Map(configured.byListener);
    for (const listener of listenersUsing(config, names)) byListener.set(listener, CLOSED);
    const closed = { ...configured, byListener };
    this.problems.set(closed, auth);
    return closed;
  }

  /** Returns the hooks, or a problem. */
  private async open(config: Config, chains: StoredChains): Promise<Auth | string> {
    const { context } = this;
    const auth =
      chains.login?.problem ??
      chains.rights?.problem ??
      (await context.openAuth(withChains(config, chains)).catch(({ message }: Error) => message));
    if (typeof auth === 'string') return auth;
    if (auth.stored.users === undefined || this.hasAllUsers) return auth;
    context.main.report(RECORDS_NEEDED, undefined);
    await new Promise<void>(resolve => this.awaitingRecords.push(resolve));
    this.hasAllUsers = true;
    return auth;
  }

  private async try({
    chains,
    client,
    checksServers,
    countsSubscriptions,
  }: ChainTrial): Promise<TrialResult> {
    const { context } = this;
    const { checkServers, countClients, countSubscriptions, tryClient } = await import('./trial.js');
    // The problem of one chain must not prevent the repair of the other.
    const others = this.problems.has(context.auth) ? {} : this.chains;
    const tried = usedChains(context.config, context.auth, { ...others, ...chains });
    const auth = await this.open(context.config, tried);
    if (typeof auth === 'string')
      return { problem: auth, connected: 0, disconnected: 0, refused: 0, verdicts: [] };
    try {
      const [counts, verdicts, failures, subscriptions] = await Promise.all([
        countClients(context, auth, withChains(context.config, tried)),
        client === undefined ? [] : tryClient(auth, client),
        checksServers ? checkServers(auth, context.auth, Object.keys(chains)) : [],
        countsSubscriptions ? countSubscriptions(context, auth) : undefined,
      ]);
      return { ...counts, verdicts, failures, subscriptions };
    } finally {
      await auth.close();
    }
  }
}

function sourcesOf(config: Config, { hasOwnHook }: Auth, name: ChainName): string[] {
  return [...(hasOwnHook[name] ? ['plugin'] : []), ...configuredSources(config, name)];
}

/** Returns the stored chains that the configuration does not override. */
function usedChains(config: Config, auth: Auth, chains: StoredChains): StoredChains {
  const names = CHAIN_NAMES.filter(name => chains[name] && sourcesOf(config, auth, name).length === 0);
  return Object.fromEntries(names.map(name => [name, chains[name]]));
}
