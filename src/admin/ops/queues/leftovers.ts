/**
 * Finds the sessions of queues that no node declares. Such a session goes on collecting, because its queue may have been
 * taken out of the file only for a while. It refuses no publisher when it is full.
 */

import { isClustered } from '../../../broker/config/cluster.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { QUEUE_ID_PREFIX, type QueueName, queueKey } from '../../../common/contract/queues.js';
import type { FeatureContext } from '../../control/control.js';
import { clientsFeature } from '../clients/feature.js';
import { ownSessions } from '../clients/own-queues.js';
import { RequestContext } from '../clients/request-context.js';
import type { ReportSources } from './report.js';
import { LEFTOVER_QUEUES } from './thread.js';

const CHECK_EACH_MS = 5_000;

export class Leftovers {
  private readonly context: FeatureContext;
  private readonly sources: Pick<ReportSources, 'requestAll'>;
  /** The keys of the queues that this node declares. It is undefined until the node has opened. */
  private declared: ReadonlySet<string> | undefined;
  private found: readonly QueueName[] = [];
  private timer: NodeJS.Timeout | undefined;
  private isClosed = false;

  constructor(context: FeatureContext, sources: Leftovers['sources']) {
    this.context = context;
    this.sources = sources;
  }

  /** Takes the keys of this node's queues, at its start and after each change. */
  onDeclared(keys: ReadonlySet<string>): void {
    const before = this.declared;
    this.declared = keys;
    if (this.found.length > 0) this.publish(this.found);
    // The other nodes of a starting cluster may not have opened their queues yet.
    if (before === undefined) this.checkIn(isClustered(this.context.config) ? CHECK_EACH_MS : 0);
    else if (!before.isSubsetOf(keys)) this.checkIn(0);
  }

  close(): void {
    this.isClosed = true;
    clearTimeout(this.timer);
  }

  /** Repeats while a session belongs to no queue of this node, because another node may begin or cease to declare it. */
  private async check(): Promise<void> {
    const { use, node } = this.context;
    const requests = new RequestContext(use(clientsFeature).access);
    const nameOf = ({ tenant, clientId }: ClientKey) => ({
      tenant,
      name: clientId.slice(QUEUE_ID_PREFIX.length),
    });
    const isForeign = (session: ClientKey) => !this.declared!.has(queueKey(nameOf(session)));
    const sessions = await ownSessions(requests, { tenant: undefined, prefix: QUEUE_ID_PREFIX }, isForeign);
    const undeclared = sessions.length === 0 ? [] : await this.undeclaredAmong(sessions.map(nameOf));
    if (this.isClosed) return;
    this.publish(undeclared);
    if (sessions.length > 0 || requests.silent.length > 0 || !node.hasQuorum()) this.checkIn(CHECK_EACH_MS);
  }

  /** A node that does not answer may declare a queue, so no further session becomes a leftover meanwhile. */
  private async undeclaredAmong(names: readonly QueueName[]): Promise<QueueName[]> {
    const { responses, missing } = await this.sources.requestAll(undefined);
    const declared = new Set(responses.flatMap(({ value }) => value.map(({ queue }) => queueKey(queue))));
    return (missing.length === 0 ? names : this.found).filter(name => !declared.has(queueKey(name)));
  }

  private publish(names: readonly QueueName[]): void {
    this.found = names.filter(name => !this.declared!.has(queueKey(name)));
    this.context.threads.publish(LEFTOVER_QUEUES, this.found);
  }

  private checkIn(ms: number): void {
    const onError = (error: unknown) => {
      this.context.env.log.warn({ err: String(error) }, 'the sessions of removed queues could not be read');
      this.checkIn(CHECK_EACH_MS);
    };
    clearTimeout(this.timer);
    if (!this.isClosed) this.timer = setTimeout(() => this.check().catch(onError), ms).unref();
  }
}
