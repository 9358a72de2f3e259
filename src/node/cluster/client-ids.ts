import { getHeapStatistics } from 'node:v8';
import type { Env } from '../../base/env.js';
import type { Closable } from '../../base/scope.js';
import type { AgentOutput } from '../../overlay/agent.js';
import { rpcFailure } from '../../rpc/failure.js';
import type { Pipeline } from '../../rpc/pipeline.js';
import type { Rpc } from '../../rpc/rpc.js';
import { NOTE_VERSION } from '../../session-dict/notes.js';
import { dictService } from '../../session-dict/service.js';
import type { SessionDict } from '../../session-dict/session-dict.js';
import type { HostEvent } from '../../underlay/underlay.js';
import type { ClusterContext, ClusterPart } from './part.js';

const TICK_MS = 100;
const AGENT = `rpc.${dictService.name}`;
/** Of the memory that the main thread may have. */
const WILL_SHARE = 8;

/** Where a node that is in a cluster has its directory of client ids hear of the others, and talk to them. */
export class ClientIds implements ClusterPart, Closable {
  private readonly dict: SessionDict;
  private readonly env: Env;
  /** Peers of the mqtt threads. */
  private readonly publishers: readonly number[];
  /** Has the main thread's turn end soon. */
  private readonly schedule: () => void;
  private readonly pipelines = new Map<number, Pipeline<Uint8Array, Uint8Array>>();
  private rpc: Rpc | undefined;
  private self = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(dict: SessionDict, env: Env, publishers: readonly number[], schedule: () => void) {
    this.dict = dict;
    this.env = env;
    this.publishers = publishers;
    this.schedule = schedule;
  }

  join({ rpc, self: { id: self }, own }: ClusterContext): void {
    const { dict, env, publishers, schedule } = this;
    this.rpc = rpc;
    this.self = self;
    dict.join({
      ...{ self, clock: env.clock, log: env.log, publishers, schedule },
      post: (host, batch, done) => this.post(host, batch, done),
      willBytesMax: Math.floor(getHeapStatistics().heap_size_limit / WILL_SHARE),
    });
    this.timer = setInterval(() => dict.tick(), TICK_MS);
    const notes = () => ({
      request: (batch: Uint8Array, reply: { done(answer: Uint8Array): void; failed: Fail }) => {
        const answer = dict.receive(batch);
        if (answer === undefined) reply.failed(rpcFailure('unavailable', 'the sender is not known here yet'));
        else reply.done(answer);
      },
    });
    const attributes = { level: String(NOTE_VERSION), ...(publishers.length > 0 && { wills: 'yes' }) };
    own(rpc.serve(dictService, { notes }, { id: String(self), attributes }));
    this.lookAtServers();
  }

  onAgentOutput({ agent, kind }: AgentOutput): void {
    if (agent === AGENT && kind.startsWith('member')) this.lookAtServers();
  }

  refresh(event: HostEvent): void {
    if (event.kind === 'gone') this.dict.gone(event.host.id, event.reason !== 'left');
  }

  private lookAtServers(): void {
    if (this.rpc === undefined) return;
    const others = this.rpc
      .view(dictService.name)
      .servers()
      .filter(({ host, announcement }) => host !== this.self && !announcement.draining)
      .map(({ host, announcement: { attributes } }) => ({
        id: host,
        level: Number(attributes.level),
        takesWills: attributes.wills !== undefined,
      }));
    const ids = new Set(others.map(({ id }) => id));
    for (const [host, pipeline] of this.pipelines) {
      if (ids.has(host)) continue;
      pipeline.close();
      this.pipelines.delete(host);
    }
    this.dict.hosts(others);
  }

  private post(host: number, batch: Uint8Array, done: (answer: Uint8Array | undefined) => void): void {
    let pipeline = this.pipelines.get(host);
    if (pipeline === undefined) {
      pipeline = this.rpc!.client(dictService).notes.open({ key: String(host) });
      this.pipelines.set(host, pipeline);
    }
    pipeline.send(batch, result => done(result.kind === 'ok' ? result.value : undefined));
  }

  /** This node is in no cluster any more, and its clients are its own. */
  leftCluster(): void {
    if (this.rpc === undefined) return;
    this.rpc = undefined;
    for (const pipeline of this.pipelines.values()) pipeline.close();
    this.pipelines.clear();
    this.dict.part();
    this.schedule();
    this.close();
  }

  close(): void {
    clearInterval(this.timer);
  }
}

type Fail = (failure: ReturnType<typeof rpcFailure>) => void;
