import { setTimeout as sleep } from 'node:timers/promises';
import { getHeapStatistics } from 'node:v8';
import type { ClusterContext, ClusterPart } from '../../../admin/control/cluster.js';
import { BATCH_VERSION } from '../../../broker/session-dict/messages.js';
import { dictService } from '../../../broker/session-dict/service.js';
import type { SessionDict } from '../../../broker/session-dict/session-dict.js';
import { BatchStreams, batchHandlers } from '../../../broker/session-dict/streams.js';
import type { AgentOutput } from '../../../cluster/overlay/agent.js';
import type { Rpc } from '../../../cluster/rpc/rpc.js';
import type { HostEvent } from '../../../cluster/underlay/underlay.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import type { GraceSettings } from '../../../common/base/reconnect-grace.js';
import type { Closable } from '../../../common/base/scope.js';

const TICK_MS = 100;
const HAND_OVER_POLL_MS = 10;
const AGENT = `rpc.${dictService.name}`;
/** Wills may take 1/8 of the main thread's heap limit. */
const WILL_HEAP_DIVISOR = 8;

/** Connects the session dictionary to the cluster's membership and to the other hosts' dictionaries. */
export class ClientIds implements ClusterPart, Closable {
  private readonly dict: SessionDict;
  private readonly env: ClusterEnv;
  /** The mesh peers of the mqtt threads. */
  private readonly publishers: readonly number[];
  /** Requests a turn of the main thread's loop. */
  private readonly schedule: () => void;
  private readonly grace: GraceSettings;
  private streams: BatchStreams | undefined;
  private rpc: Rpc | undefined;
  private self = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(
    dict: SessionDict,
    env: ClusterEnv,
    publishers: readonly number[],
    schedule: () => void,
    grace: GraceSettings,
  ) {
    this.grace = grace;
    this.dict = dict;
    this.env = env;
    this.publishers = publishers;
    this.schedule = schedule;
  }

  join({ rpc, self: { id: self }, own }: ClusterContext): void {
    const { dict, env, publishers, schedule } = this;
    this.rpc = rpc;
    this.self = self;
    const streams = new BatchStreams(rpc.client(dictService), env.clock);
    this.streams = streams;
    dict.join({
      self,
      clock: env.clock,
      log: env.log,
      publishers,
      schedule,
      grace: this.grace,
      sendBatch: (host, batch, done) => streams.send(host, batch, done),
      willBytesMax: Math.floor(getHeapStatistics().heap_size_limit / WILL_HEAP_DIVISOR),
    });
    this.timer = setInterval(() => {
      streams.tick();
      dict.tick();
    }, TICK_MS);
    const handlers = batchHandlers(batch => dict.receive(batch));
    const attributes = {
      level: String(BATCH_VERSION),
      ...(publishers.length > 0 && { wills: 'yes' }),
    };
    own(rpc.serve(dictService, handlers, { id: String(self), attributes }));
    this.updateHosts();
  }

  onAgentOutput({ agent, kind }: AgentOutput): void {
    if (agent === AGENT && kind.startsWith('member')) this.updateHosts();
  }

  refresh(event: HostEvent): void {
    if (event.kind === 'gone') this.dict.gone(event.host.id, event.reason !== 'left');
  }

  private updateHosts(): void {
    if (this.rpc === undefined) return;
    const others = this.rpc
      .view(dictService.name)
      .servers()
      .filter(({ host, announcement }) => host !== this.self && !announcement.draining)
      .filter(({ announcement }) => Number(announcement.attributes.level) >= BATCH_VERSION)
      .map(({ host, announcement: { attributes } }) => ({
        id: host,
        takesWills: attributes.wills !== undefined,
      }));
    this.streams?.keepOnly(others.map(({ id }) => id));
    this.dict.hosts(others);
  }

  /** Waits until the other hosts have the deferred wills. The threads' last releases may still be in their rings. */
  async beforeLeaving(timeoutMs: number): Promise<void> {
    const endMs = performance.now() + timeoutMs;
    do await sleep(HAND_OVER_POLL_MS);
    while (!this.dict.handOver() && performance.now() < endMs);
  }

  /** Leaves the cluster. From now on, client ids are unique on this node only. */
  leftCluster(): void {
    if (this.rpc === undefined) return;
    this.rpc = undefined;
    this.streams?.keepOnly([]);
    this.dict.part();
    this.schedule();
    this.close();
  }

  close(): void {
    clearInterval(this.timer);
  }
}
