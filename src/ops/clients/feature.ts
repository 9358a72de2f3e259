import type { Env } from '../../base/env.js';
import { type Clients, ClientsError } from '../../clients/clients.js';
import {
  clientsService,
  condense,
  isForStores,
  messagesService,
  type Question,
  timeoutMsOf,
} from '../../clients/questions.js';
import type { Config } from '../../config/config.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { ThreadQuestions } from '../../node/threads/questions.js';
import type { Thread } from '../../node/threads/threads.js';
import { rpcFailure } from '../../rpc/failure.js';
import type { Reply } from '../../rpc/handler.js';
import { serverIdOf } from '../members/node-service.js';
import { clusterClients } from './cluster-clients.js';
import type { AskedNode } from './inquiry.js';

type Answers = readonly unknown[];

/** Carries the questions of `Clients` to this node's threads and to other nodes, and answers those of other nodes. */
export class ClientAccess implements ClusterPart {
  readonly clients: Clients;
  private readonly config: Config;
  private readonly questions: ThreadQuestions;
  /** Returns all worker threads of this node. */
  private readonly threads: () => readonly Thread[];
  private context: ClusterContext | undefined;

  constructor(
    config: Config,
    { clock }: Env,
    questions: ThreadQuestions,
    threads: () => readonly Thread[],
    lost: () => readonly string[],
    absentHolders: () => readonly string[],
  ) {
    const { limits, features } = config;
    this.config = config;
    this.questions = questions;
    this.threads = threads;
    this.clients = clusterClients({
      clock,
      limits: {
        topics: {
          levelsMax: limits.topicLevelsMax,
          levelBytesMax: limits.topicLevelBytesMax,
          topicBytesMax: limits.topicBytesMax,
        },
        // A reload changes these three.
        get packetBytesMax() {
          return limits.packetBytesMax;
        },
        get qosMax() {
          return limits.qosMax;
        },
        get retain() {
          return features.retain;
        },
      },
      nodes: () => this.nodes(),
      lost,
      absentHolders,
      askAny: (question, tenant) => this.askAny(question, tenant),
    });
  }

  join(context: ClusterContext): void {
    this.context = context;
    const { rpc, self, own } = context;
    const id = serverIdOf(self.id);
    const serving = (answer: (question: Question) => Promise<Answers | undefined>) => ({
      ask: (question: Question, reply: Reply<Answers>) =>
        void answer(question).then(answers => {
          if (answers !== undefined) reply.done(answers);
          else reply.failed(rpcFailure('unknown-outcome', `a thread of node ${self.name} did not answer`));
        }),
    });
    own(
      rpc.serve(
        clientsService,
        serving(question => this.askThreads(question)),
        { id },
      ),
    );
    // Every node follows the service, so that any of them can be given its traffic directives.
    rpc.view(messagesService.name);
    if (!this.config.services.mqtt.enabled) return;
    const { groups } = this.config.rpc;
    own(
      rpc.serve(
        messagesService,
        serving(question => this.askOneThread(question)),
        { id, groups },
      ),
    );
  }

  onAgentOutput(): void {}

  leftCluster(): void {
    this.context = undefined;
  }

  private nodes(): AskedNode[] {
    const own = { name: this.config.node.name, ask: (question: Question) => this.askThreads(question) };
    if (this.context === undefined) return [own];
    const { rpc, self, hosts } = this.context;
    const client = rpc.client(clientsService);
    const serving = new Set(
      rpc
        .view(clientsService.name)
        .servers()
        .map(({ host }) => host),
    );
    const others = hosts().filter(({ id }) => id !== self.id);
    return [
      own,
      ...others.map(({ id, name }) => ({
        name,
        async ask(question: Question) {
          if (!serving.has(id)) return undefined;
          const deadlineMs = timeoutMsOf(question);
          const result = await client.ask.ask({ ...question, server: serverIdOf(id) }, { deadlineMs });
          return result.kind === 'ok' ? result.value : undefined;
        },
      })),
    ];
  }

  private async askThreads(question: Question): Promise<Answers | undefined> {
    const asked = this.threads().filter(
      ({ role, hasWork }) => role === 'mqtt' || (role === 'apply' && hasWork && isForStores(question)),
    );
    const answers = await Promise.all(asked.map(thread => this.questions.ask(thread, question)));
    return answers.includes(undefined) ? undefined : condense(question, answers);
  }

  /** Asks the first mqtt thread. All messages of operators take this one path, which keeps them in order. */
  private async askOneThread(question: Question): Promise<Answers | undefined> {
    const thread = this.threads().find(({ role }) => role === 'mqtt');
    const answer = thread && (await this.questions.ask(thread, question));
    return answer === undefined ? undefined : [answer];
  }

  private async askAny(question: Question, tenant: string): Promise<unknown> {
    const { context, config } = this;
    if (config.services.mqtt.enabled) {
      const answers = await this.askOneThread(question);
      if (answers !== undefined) return answers[0];
      throw new ClientsError('unavailable', 'the mqtt thread is overloaded or did not answer in time');
    }
    const options = { tenant, deadlineMs: timeoutMsOf(question) };
    const result = await context?.rpc.client(messagesService).ask.ask(question, options);
    if (result?.kind === 'ok') return result.value[0];
    const why = result?.detail ?? 'this node is in no cluster';
    throw new ClientsError('unavailable', `no node with the mqtt module has answered: ${why}`);
  }
}
