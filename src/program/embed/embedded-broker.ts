import { EventEmitter } from 'node:events';
import type { Session } from '../../broker/mqtt/session/session.js';
import type { RunningNode } from '../node/node.js';
import type {
  Broker,
  BrokerEvents,
  ClientInfo,
  PublishOptions,
  ReceivedMessage,
  SubscribeOptions,
} from './broker.js';
import type { ProgramClient } from './program-client.js';
import type { ProgramHooks } from './program-hooks.js';

export class EmbeddedBroker extends EventEmitter<BrokerEvents> implements Broker {
  readonly port: number;
  readonly webSocketPort: number | undefined;
  private readonly node: RunningNode;
  private readonly hooks: ProgramHooks;
  private publisher: Promise<ProgramClient> | undefined;
  private closing: Promise<void> | undefined;

  constructor(node: RunningNode, hooks: ProgramHooks) {
    super();
    const portOf = (name: string) => node.listeners.find(listener => listener.name === name)?.port;
    this.port = portOf('tcp') ?? 0;
    this.webSocketPort = portOf('ws');
    this.node = node;
    this.hooks = hooks;
    hooks.events = this;
  }

  get clients(): readonly ClientInfo[] {
    return this.sessions.map(({ identity }) => this.hooks.infoOf(identity)!);
  }

  /** Returns the connected sessions, oldest first, except the program's own. */
  private get sessions(): Session[] {
    const sessions = [...(this.hooks.shard?.sessions.from({ tenant: '', clientId: '' }) ?? [])];
    sessions.sort((one, other) => one.connection.id - other.connection.id);
    return sessions.filter(({ identity }) => this.hooks.infoOf(identity) !== undefined);
  }

  async publish(topic: string, payload: string | Uint8Array, options: PublishOptions = {}): Promise<void> {
    this.publisher ??= this.openPublisher();
    const { qos = 1, retain = false } = options;
    const properties = { ...options.properties };
    // mqtt-packet takes only plain objects of this context.
    if (properties.userProperties !== undefined) properties.userProperties = { ...properties.userProperties };
    await (await this.publisher).publish({ topic, payload: Buffer.from(payload), qos, retain, properties });
  }

  private async openPublisher(): Promise<ProgramClient> {
    const client = await this.connect();
    client.onEnd = () => {
      this.publisher = undefined;
    };
    return client;
  }

  async subscribe(
    filter: string,
    listener: (message: ReceivedMessage) => void,
    options: SubscribeOptions = {},
  ): Promise<() => void> {
    const client = await this.connect();
    await client.subscribe(filter, listener, options);
    return () => client.leave();
  }

  private async connect(): Promise<ProgramClient> {
    // The client is loaded on first use, because many programs never publish or subscribe themselves.
    const { ProgramClient } = await import('./program-client.js');
    const { shard, secretUserName } = this.hooks;
    if (shard === undefined || this.closing !== undefined) throw new Error('the broker is closed');
    const client = new ProgramClient(shard.accept);
    await client.open(secretUserName);
    return client;
  }

  kick(clientId: string): boolean {
    const found = this.sessions.filter(session => session.clientId === clientId);
    for (const { connection } of found) connection.kick();
    return found.length > 0;
  }

  close(): Promise<void> {
    this.closing ??= this.node.stop();
    return this.closing;
  }
}
