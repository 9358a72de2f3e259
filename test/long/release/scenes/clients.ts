/** Opens the connections of a scene on one build, and records which are admitted and what they get. */
import type { IPublishPacket } from 'mqtt-packet';
import { attempt, type ConnectOptions, connackCode } from '../../../e2e/client/client.js';
import type { Target } from '../../../e2e/client/wire.js';
import type { Receiver } from './scene.js';
import { SceneClient } from './scene-client.js';

export interface Role extends ConnectOptions {
  readonly isPersistent?: boolean;
  readonly habit?: Receiver['habit'];
  /** Returns the name of the stream that a message belongs to. */
  readonly streamOf?: (message: IPublishPacket) => string;
}

/** The payloads of a stream differ within this length. */
const ID_BYTES = 8;

export class Clients {
  readonly admitted = new Set<string>();
  /** The names of the refused connections, each with the node's answer. */
  readonly refused = new Map<string, string>();
  private readonly streams = new Map<string, Set<string>>();
  private readonly copies = new Map<string, string[]>();
  private readonly all: SceneClient[] = [];

  /** Returns undefined if the node refuses the connection. Each connection of a scene needs its own `name`. */
  async connect(name: string, target: Target, role: Role = {}): Promise<SceneClient | undefined> {
    const { isPersistent, keepalive = 0, habit = 'prompt', streamOf } = role;
    const session = isPersistent ? { clean: false, expiry: 3600 } : {};
    const client = await attempt(target, { clientId: name, ...role, ...session }).catch(
      (error: Error) => error,
    );
    if (client instanceof Error || connackCode(client) !== 0) {
      this.refused.set(name, client instanceof Error ? client.message : `code ${connackCode(client)}`);
      return undefined;
    }
    this.admitted.add(name);
    const onMessage = (message: IPublishPacket) => streamOf && this.record(streamOf(message), message);
    this.all.push(new SceneClient(client, keepalive, habit, onMessage));
    return this.all.at(-1);
  }

  /** Returns the number of different messages that have arrived in a stream. */
  countOf(stream: string): number {
    return this.streams.get(stream)?.size ?? 0;
  }

  /**
   * Returns the beginnings of a stream's payloads in order, without what was resent or found by a SUBSCRIBE.
   */
  copiesOf(stream: string): readonly string[] {
    return this.copies.get(stream) ?? [];
  }

  repeatsOf(stream: string): number {
    const copies = this.copiesOf(stream);
    return copies.length - new Set(copies).size;
  }

  dropAll(): void {
    for (const client of this.all) client.drop();
  }

  private record(stream: string, { payload, dup, retain }: IPublishPacket): void {
    const ids = this.streams.get(stream) ?? new Set();
    const id = payload.toString('latin1', 0, ID_BYTES);
    this.streams.set(stream, ids.add(id));
    if (dup || retain) return;
    if (!this.copies.has(stream)) this.copies.set(stream, []);
    this.copies.get(stream)!.push(id);
  }
}
