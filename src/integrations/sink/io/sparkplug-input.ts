import { Publication } from '../../../broker/mqtt/message/publication.js';
import { append, countFull } from '../../../broker/mqtt/operator/stored-queues.js';
import { BrokerPublisher } from '../../../broker/mqtt/publish/broker-publisher.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { isQueued } from '../../../common/clients/raw-entries.js';
import { BRIDGE_ID_PREFIX, type BridgeStatus } from '../../../common/contract/bridges.js';
import { Message } from '../../../common/contract/message.js';
import { MissingBirths, rebirthRequest } from '../../../common/sparkplug/rebirths.js';
import { NOT_STORED } from '../../connector/connector.js';
import type { Delivery, OwnSession } from '../../connector/io/own-session.js';
import { PROBLEM_LENGTH_MAX } from '../../connector/reporter.js';
import type { Sink } from '../sink.js';
import { SparkplugStage } from '../sparkplug-stage.js';
import { readCertificates } from './certificates.js';
import { Checkpoints } from './checkpoints.js';
import type { TargetHandle } from './sink-thread.js';

export interface SparkplugInputOptions {
  readonly name: string;
  readonly tenant: string;
  readonly shard: Shard;
  readonly env: ClusterEnv;
  readonly sink: Sink;
  readonly target: TargetHandle;
  readonly asksForRebirths: boolean;
  session(): OwnSession;
}

const WARNING_INTERVAL_MS = 60_000;
/** Births are large, so a whole plant must not send them at once. */
const REBIRTHS_PER_SECOND = 20;
const EDGE_NODES_NAMED_MAX = 20;

/** Gives each connection of a sink's session a `SparkplugStage`, and connects that to the sink thread and the store. */
export class SparkplugInput {
  private readonly options: SparkplugInputOptions;
  private readonly checkpoints: Checkpoints;
  private readonly missing = new MissingBirths();
  private rebirthsDueMs = 0;
  private stage: SparkplugStage;
  /** The memory of the messages that are on their way into the queue. */
  private appendingBytes = 0;
  private warningDueMs = 0;

  constructor(options: SparkplugInputOptions) {
    const { shard, env, tenant, name } = options;
    this.options = options;
    this.checkpoints = new Checkpoints(shard, env, tenant, name);
    this.stage = this.newStage();
  }

  get isFull(): boolean {
    return this.stage.isFull;
  }

  get missingBirths(): BridgeStatus['missingBirths'] {
    const all = this.missing.list(this.options.env.clock.monotonicMs()).sort();
    const edgeNodes = all.slice(0, EDGE_NODES_NAMED_MAX).map(one => one.slice(0, PROBLEM_LENGTH_MAX));
    return { count: all.length, edgeNodes };
  }

  push(delivery: Delivery): void {
    if (delivery.seq === NOT_STORED) void this.store(delivery);
    else this.stage.push(delivery);
  }

  tick(): void {
    this.checkpoints.tick();
    this.stage.tick();
    if (this.options.asksForRebirths) this.askForRebirths();
  }

  private askForRebirths(): void {
    const { env, shard, tenant, name } = this.options;
    const nowMs = env.clock.monotonicMs();
    if (nowMs < this.rebirthsDueMs) return;
    this.rebirthsDueMs = nowMs + 1_000;
    for (const edgeNode of this.missing.takeDue(nowMs, REBIRTHS_PER_SECOND)) {
      const publishedAtMs = shard.turns.clusterMs();
      const { topic, payload } = rebirthRequest(edgeNode, shard.turns.dateMs());
      const message = Object.assign(new Message(), { topic: Buffer.from(topic), payload, publishedAtMs });
      // Under the sink's own client id, the request becomes no row of this sink.
      const publisher = new BrokerPublisher(shard.dispatcher, BRIDGE_ID_PREFIX + name);
      publisher.publish(shard.router.tenant(tenant), Publication.of(message));
      env.log.info(
        { bridge: name, edgeNode: edgeNode.slice(0, PROBLEM_LENGTH_MAX) },
        'a bridge asks for a rebirth',
      );
    }
  }

  /** Continues after the sink has made room. */
  flush(): void {
    this.stage.flush();
  }

  /** Forgets the messages, because their queue sends them again to the next connection. */
  forgetStored(): void {
    this.stage.end();
    this.stage = this.newStage();
  }

  close(): void {
    this.stage.end();
    this.checkpoints.close();
  }

  private newStage(): SparkplugStage {
    const { sink, target, session, shard, tenant } = this.options;
    return new SparkplugStage({
      sink,
      decode: request => target.decode(request),
      load: isWanted => this.checkpoints.load(isWanted),
      save: (checkpoint, isWanted) => this.checkpoints.save(checkpoint, isWanted),
      flushSoon: () => setImmediate(() => this.flush()),
      resume: () => session().resume(),
      readCertificates: topics => readCertificates(shard, tenant, topics),
      onEdgeNode: (edgeNode, lacksBirth) =>
        lacksBirth ? this.onMissing(edgeNode) : this.missing.onSettled(edgeNode),
      onFailed: reason => session().onLost(`the decoder has failed: ${reason}`),
    });
  }

  /** Gives a place in the queue to a message from a node that lacks the sink, and so has not stored it. */
  private async store({ publication }: Delivery): Promise<void> {
    const { shard, tenant, name } = this.options;
    const key = { tenant, clientId: BRIDGE_ID_PREFIX + name };
    const bytes = publication.costBytes;
    const memory = shard.io.ledger.accounts.sinks;
    if (!memory.admits(tenant, this.appendingBytes, bytes)) return shard.drops.count('store_unavailable');
    this.appendingBytes += bytes;
    memory.charge(tenant, bytes);
    const result = await append(shard, key, publication.toMessage(new Message()), []);
    this.appendingBytes -= bytes;
    memory.charge(tenant, -bytes);
    if (result === 'full') countFull(shard, key);
    else if (!isQueued(result)) shard.drops.count('store_unavailable');
  }

  private onMissing(edgeNode: string): void {
    const { env, name } = this.options;
    this.missing.onMissing(edgeNode, env.clock.monotonicMs());
    if (env.clock.monotonicMs() < this.warningDueMs) return;
    this.warningDueMs = env.clock.monotonicMs() + WARNING_INTERVAL_MS;
    env.log.warn(
      {
        bridge: name,
        edgeNode: edgeNode.slice(0, PROBLEM_LENGTH_MAX),
        remedy: 'Ask the edge node for a rebirth. "shoalmq rebirth" does that.',
      },
      'a bridge writes aliases without names, because it has no valid birth for them',
    );
  }
}
