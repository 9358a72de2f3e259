/**
 * Watches the outside servers of logins, rights, keys and events, for the alarms `auth-servers`, `auth-warnings` and
 * `webhook`. Bridges and sinks have states of their own. Each thread counts the outcomes of its requests, and the main
 * thread adds them up in rounds. A verdict refuses no client: every request still goes to its server.
 */
import { everyTick } from '../../../common/base/io/every-tick.js';
import type { Closable } from '../../../common/base/scope.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { clean, type Finding } from '../../control/finding.js';
import { eventsFeature } from '../events/feature.js';
import { ServerState } from './server-state.js';
import { PROBE_SOURCE, SOURCE_OUTCOMES } from './thread.js';
import { failureText, mildFailureText, type SourceFailure } from './words.js';

const THREAD_TIMEOUT_MS = 5_000;

type Problem = Pick<Finding, 'what' | 'remedy'>;

export const serversFeature = feature({ name: 'servers', start: context => new Servers(context) });

export class Servers implements Hooks {
  private readonly context: FeatureContext;
  private webhook = new ServerState();
  private sources = new Map<string, { readonly name: string; readonly state: ServerState }>();
  private rounds: Closable | undefined;

  constructor(context: FeatureContext) {
    this.context = context;
  }

  open(): void {
    const check = () => {
      void this.checkSources();
      void this.checkWebhook();
    };
    this.rounds = everyTick(TIMINGS.serverRoundMs, check);
    check();
  }

  get failures(): SourceFailure[] {
    return [...this.failuresOf('severe'), ...this.failuresOf('mild')];
  }

  get sourcesAlarm(): Problem | undefined {
    return problemOf(
      this.failuresOf('severe').map(failureText),
      'Logins and actions that need a new answer from it are refused.',
    );
  }

  get sourcesWarning(): Problem | undefined {
    return problemOf(
      this.failuresOf('mild').map(mildFailureText),
      'No good client is known to be refused so far.',
    );
  }

  get webhookAlarm(): Problem | undefined {
    const { failure } = this.webhook;
    if (failure === undefined) return undefined;
    return {
      what: `The webhook takes no events: ${clean(failure.reason)}.`,
      remedy:
        'Repair its server, or correct events.webhook, before events.webhook.bufferBytesMax is reached.',
    };
  }

  private failuresOf(severity: 'mild' | 'severe'): SourceFailure[] {
    return [...this.sources.values()].flatMap(({ name, state: { failure } }) =>
      failure !== undefined && severity === (failure.isMild ? 'mild' : 'severe')
        ? { source: name, reason: failure.reason }
        : [],
    );
  }

  private get quietRoundsMax(): number {
    return Math.ceil((this.context.config.servers.probeSeconds * 1_000) / TIMINGS.serverRoundMs);
  }

  private async checkSources(): Promise<void> {
    const { threads } = this.context;
    const reports = await threads.requestEach(SOURCE_OUTCOMES, undefined, THREAD_TIMEOUT_MS);
    const prober = threads.mqtt[reports.findIndex(Boolean)];
    if (prober === undefined) return;
    const all = reports.flatMap(report => report ?? []);
    const before = this.sources;
    this.sources = new Map(
      all.map(({ id, name }) => [id, { name, state: before.get(id)?.state ?? new ServerState() }]),
    );
    // A thread that ends during a probe leaves the state as it is.
    await Promise.allSettled(
      Array.from(this.sources, async ([id, { state }]) => {
        const outcomes = all.filter(one => one.id === id);
        if (state.onRound(outcomes, this.quietRoundsMax))
          state.onProbe(await threads.request(prober, PROBE_SOURCE, id));
      }),
    );
  }

  private async checkWebhook(): Promise<void> {
    const server = this.context.use(eventsFeature).webhook?.server;
    if (server === undefined) this.webhook = new ServerState();
    else if (this.webhook.onRound([server.takeOutcomes()], this.quietRoundsMax))
      this.webhook.onProbe(await server.probe());
  }

  close(): void {
    void this.rounds?.close();
  }
}

function problemOf(sentences: readonly string[], effect: string): Problem | undefined {
  if (sentences.length === 0) return undefined;
  return {
    what: `${clean(sentences.join(' '))} ${effect}`,
    remedy: 'Start or repair that server, or correct the address, the login or the query of the source.',
  };
}
