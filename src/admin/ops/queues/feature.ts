import { z } from 'zod';
import { TENANT } from '../../../broker/records/tenants.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import type { Closable } from '../../../common/base/scope.js';
import {
  type AssignedQueue,
  type Queue,
  type QueueStatus,
  queueKey,
} from '../../../common/contract/queues.js';
import { QUEUE_ORDER_VERSION } from '../../../storage/kv/replicated/records.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { Election } from '../../control/election.js';
import { nodeRequest, objectOf } from '../../control/nodes.js';
import { clientsFeature } from '../clients/feature.js';
import { recordsFeature } from '../records/feature.js';
import { hasFormat } from '../records/format.js';
import { TIMERS } from '../storage/timers.js';
import type { QueueSources } from './commands.js';
import { Leftovers } from './leftovers.js';
import { QUEUE, queueOf } from './record.js';
import type { NodeQueue } from './report.js';
import { ASSIGNED_QUEUES, QUEUE_STATUSES } from './thread.js';

const TICK_MS = 250;
/** Every node knows all stored queues, so one election serves them all. No queue has this name. */
const STORED_QUEUES = '*';

interface Declared {
  readonly queue: Queue;
  readonly source: NodeQueue['source'];
}

/** A node of an older release reports no order. */
function withOrder(copy: NodeQueue): NodeQueue {
  return { ...copy, queue: { ...copy.queue, order: copy.queue.order ?? 'none' } };
}

export const queuesFeature = feature({
  name: 'queues',
  start: context => new QueueControl(context),
  routes: async queues => (await import('./routes.js')).queueRoutes(queues),
  metrics: async queues => (await import('./metrics.js')).queueMetrics(queues),
  async findings(queues, _, isThorough) {
    const { queueFindings, reportQueues } = await import('./report.js');
    const report = await reportQueues(queues, undefined, isThorough);
    // A member that does not answer may well run the queue.
    const isComplete = report.missing.length === queues.lostNodes;
    const items = report.items
      .filter(({ state }) => isComplete || state !== 'unassigned')
      .filter(({ tenant }) => queues.records.get(TENANT, tenant)?.state !== 'suspended')
      // A single failed job is no matter for the cluster's health.
      .map(row => (row.blockingKey?.cause === 'failed' ? { ...row, blockingKey: undefined } : row));
    return queueFindings({ ...report, items });
  },
});

/** Tells the mqtt threads which queues there are, from the configuration and the records, and which thread runs each. */
export class QueueControl implements Hooks, QueueSources {
  readonly records;
  readonly clients;
  readonly clock;
  readonly timers = TIMERS;
  private readonly context: FeatureContext;
  private readonly requests;
  private readonly election: Election;
  private readonly leftovers: Leftovers;
  private readonly stored = new Map<string, Queue>();
  /** The queues by key. One of the file hides a stored one. */
  private declared = new Map<string, Declared>();
  /** The nodes that won the last election, as JSON. */
  private winners = '';
  /** The latest report of each incarnation, so that a dead thread's report does not outlive it. */
  private readonly reports = new WeakMap<object, readonly QueueStatus[]>();
  private ticking: Closable | undefined;
  private phase: 'starting' | 'open' | 'stopped' = 'starting';

  constructor(context: FeatureContext) {
    const { config, nodes, threads, use } = context;
    this.context = context;
    this.clock = context.env.clock;
    this.records = use(recordsFeature).records;
    this.clients = use(clientsFeature).clients;
    this.requests = nodes.serve('queues', {
      list: nodeRequest({
        request: z.object({ tenant: z.string().optional() }),
        response: z.array(objectOf<NodeQueue>().transform(withOrder)),
        handle: ({ tenant }) => this.own().filter(({ queue }) => (tenant ?? queue.tenant) === queue.tenant),
      }),
    });
    this.leftovers = new Leftovers(context, this);
    this.records.watch(QUEUE, (key, queue) => {
      if (queue === undefined) this.stored.delete(key);
      else this.stored.set(key, queue);
      this.reload();
    });
    this.election = new Election(
      context,
      'queues',
      () => Object.keys(config.queues).length + this.stored.size > 0,
    );
    threads.onReport(QUEUE_STATUSES, (statuses, { ended }) =>
      this.reports.set(ended, context.time.dates.within(statuses)),
    );
  }

  get lostNodes(): number {
    return this.context.nodes.lost().length;
  }

  get canOrder(): boolean {
    return hasFormat(this.context, QUEUE_ORDER_VERSION) !== false;
  }

  requestAll(tenant: string | undefined): ReturnType<QueueSources['requestAll']> {
    return this.requests.list.requestAll({ tenant });
  }

  /** Returns the queues that this node knows, with the status of those that it runs. */
  own(): NodeQueue[] {
    const statuses = this.context.threads.mqtt.flatMap(({ ended }) => this.reports.get(ended) ?? []);
    const byKey = new Map(statuses.map(status => [queueKey(status), status]));
    return Array.from(this.declared, ([key, { queue, source }]) => ({
      queue,
      source,
      status: byKey.get(key),
    }));
  }

  async open(): Promise<void> {
    this.phase = 'open';
    this.reload();
    if (this.declared.size > 0) await this.election.awaitStart(() => this.haveAllStarted());
  }

  /** Nodes that start together may take a queue's session from each other, so an unavailable queue may not have subscribed. */
  private async haveAllStarted(): Promise<boolean> {
    const all = (await this.requestAll(undefined)).responses.flatMap(({ value }) => value);
    const started = all.filter(({ status }) => status?.state === 'running');
    const keys = new Set(started.map(({ queue }) => queueKey(queue)));
    return [...this.declared.keys()].every(key => keys.has(key));
  }

  reload(): void {
    if (this.phase !== 'open') return;
    const inFile = Object.entries(this.context.config.queues).map(
      ([name, settings]): Declared => ({ queue: queueOf({ ...settings, name }, settings), source: 'file' }),
    );
    const stored = Array.from(this.stored.values(), (queue): Declared => ({ queue, source: 'api' }));
    this.declared = new Map([...stored, ...inFile].map(one => [queueKey(one.queue), one]));
    this.leftovers.onDeclared(new Set(this.declared.keys()));
    if (this.declared.size > 0) this.ticking ??= everyTick(TICK_MS, () => this.update(false));
    if (this.ticking !== undefined) this.update(true);
  }

  private update(hasChanged: boolean): void {
    const { election, context } = this;
    const taskOf = ({ queue, source }: Declared) => (source === 'file' ? queue.name : STORED_QUEUES);
    const declared = [...this.declared.values()];
    const hosts = election.hostsOf([...new Set(declared.map(taskOf))]);
    for (const [task, host] of hosts) if (host === 0 && this.phase === 'stopped') hosts.delete(task);
    const winners = JSON.stringify([...hosts]);
    if (!hasChanged && winners === this.winners) return;
    this.winners = winners;
    const assignedOf = (one: Declared): AssignedQueue => ({
      queue: one.queue,
      host: hosts.get(taskOf(one)),
      thread: election.threadOf(queueKey(one.queue)),
    });
    context.threads.publish(ASSIGNED_QUEUES, declared.map(assignedOf));
  }

  /** Stops the runners. The node is no longer ready, so another one takes over while it shuts down. */
  stop(): void {
    this.phase = 'stopped';
    this.leftovers.close();
    if (this.ticking !== undefined) this.update(false);
  }

  close(): void {
    this.phase = 'stopped';
    this.leftovers.close();
    void this.ticking?.close();
  }
}
