/**
 * Watches the outside servers of logins, rights, keys and events, for the alarms `auth-servers` and
 * `webhook`. Bridges and sinks have states of their own. Each thread counts the outcomes of its requests, and
 * the main thread adds them up in rounds. A verdict refuses no client: every request still goes to its
 * server.
 */
import { everyTick } from '../../base/io/every-tick.js';
import { TIMINGS } from '../../base/timings.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { clean, type Finding } from '../../control/finding.js';
import { eventsFeature } from '../events/feature.js';
import { ServerState } from './server-state.js';
import { PROBE_SOURCE, SOURCE_OUTCOMES } from './thread.js';
import { failureText, type SourceFailure } from './words.js';

const THREAD_TIMEOUT_MS = 5_000;

type Problem = Pick<Finding, 'what' | 'remedy'>;

export const serversFeature = feature({ name: 'servers', start: context => new Servers(context) });

export class Servers implements Hooks {
  private readonly context: FeatureContext;
  private readonly webhook = new ServerState();
  private sources = new Map<string, { readonly name: string; readonly state: ServerState }>();
  private readonly rounds = everyTick(TIMINGS.serverRoundMs, () => {
    void this.checkSources();
    void this.checkWebhook();
  });

  constructor(context: FeatureContext) {
    this.context = context;
  }

  get failures(): SourceFailure[] {
    return [...this.sources.values()].flatMap(({ name, state: { problem } }) =>
      problem === undefined ? [] : { source: name, reason: problem },
    );
  }

  get sourcesAlarm(): Problem | undefined {
    const sentences = this.failures.map(failure => clean(failureText(failure)));
    if (sentences.length === 0) return undefined;
    return {
      what: `${sentences.join(' ')} Logins and actions that need a new answer from it are refused.`,
      remedy: 'Start or repair that server, or correct the address, the login or the query of the source.',
    };
  }

  get webhookAlarm(): Problem | undefined {
    const { problem } = this.webhook;
    if (problem === undefined) return undefined;
    return {
      what: `The webhook takes no events: ${clean(problem)}.`,
      remedy:
        'Repair its server, or correct events.webhook, before events.webhook.bufferBytesMax is reached.',
    };
  }

  private async checkSources(): Promise<void> {
    const { threads } = this.context;
    const reports = await Promise.all(
      threads.mqtt.map(thread =>
        threads.request(thread, SOURCE_OUTCOMES, undefined, THREAD_TIMEOUT_MS).catch(() => undefined),
      ),
    );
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
        if (state.onRound(all.filter(one => one.id === id)))
          state.onProbe(await threads.request(prober, PROBE_SOURCE, id));
      }),
    );
  }

  private async checkWebhook(): Promise<void> {
    const { server } = this.context.use(eventsFeature);
    if (server && this.webhook.onRound([server.takeOutcomes()])) this.webhook.onProbe(await server.probe());
  }

  close(): void {
    void this.rounds.close();
  }
}
