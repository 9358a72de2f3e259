import type { EventEmitter } from 'node:events';

/** The public types of a broker that is embedded in another program. */

/** A client of the broker. */
export interface ClientInfo {
  /** The client id as the client sent it. If it sent none, this is the assigned id once the client is connected. */
  readonly id: string;
  readonly username: string | undefined;
  /** 3 is MQTT 3.1, 4 is 3.1.1, 5 is 5. */
  readonly protocolVersion: number;
  readonly transport: 'tcp' | 'tls' | 'ws' | 'wss';
  readonly remoteAddress: string;
}

export type QoS = 0 | 1 | 2;

/** The MQTT 5 properties of a message, under the names that MQTT.js uses. */
export interface MessageProperties {
  readonly payloadFormatIndicator?: boolean;
  /** The message's lifetime in seconds. */
  readonly messageExpiryInterval?: number;
  readonly contentType?: string;
  readonly responseTopic?: string;
  readonly correlationData?: Buffer;
  readonly userProperties?: Readonly<Record<string, string | string[]>>;
}

export interface Message {
  readonly topic: string;
  readonly payload: Buffer;
  readonly qos: QoS;
  readonly retain: boolean;
}

export interface ReceivedMessage extends Message {
  readonly properties: MessageProperties;
}

export interface SubscribeOptions {
  /** The default is 1. */
  readonly qos?: QoS;
  /**
   * With `after`, a message is acknowledged when the listener has returned and its promise has resolved. If the listener
   * throws or rejects, the message is refused, and a queue tries the job again. The default is `before`.
   */
  readonly acknowledge?: 'before' | 'after';
}

export interface PublishOptions {
  /** The default is 1. */
  readonly qos?: QoS;
  readonly retain?: boolean;
  readonly properties?: MessageProperties;
}

export interface BrokerOptions {
  /** The port of the TCP listener. The default, 0, takes any free port. */
  readonly port?: number;
  /**
   * The address to listen on, by default 127.0.0.1. Other addresses need `authenticate` or the setting
   * `auth.anonymous`.
   */
  readonly host?: string;
  /** Opens a WebSocket listener as well; 0 takes any free port. */
  readonly webSocketPort?: number;
  /**
   * `memory`, the default, writes nothing and keeps nothing after `close`. `disk` stores everything in `dataDir`
   * (default ./data).
   */
  readonly storage?: 'memory' | 'disk';
  readonly dataDir?: string;
  /**
   * With 1, everything runs in the calling thread. With 3, routing and storage get their own threads, so that the disk
   * blocks no client.
   */
  readonly threads?: 1 | 3;
  /**
   * Decides whether a client may connect. A throw or a rejected promise is a refusal. If it is left out, the settings
   * decide, and by default every client is accepted.
   */
  readonly authenticate?: (client: ClientInfo, password: Buffer | undefined) => boolean | Promise<boolean>;
  /**
   * Decides whether a client may publish to a topic, or subscribe to a filter (given without `$share/group/`). It is
   * called every time, also for a will and for the subscriptions of a resumed session. The client's next packets wait
   * for the response. A throw or a rejected promise is a refusal.
   *
   * It is called again when a delayed message or will is due, unless the program may no longer know the client: after a
   * restart, or after a listener has got the client's `disconnect` event.
   */
  readonly authorize?: (
    client: ClientInfo,
    action: 'publish' | 'subscribe',
    topic: string,
  ) => boolean | Promise<boolean>;
  /** Any setting of the server, by its name in the configuration: `{ 'limits.packetBytesMax': 65536 }`. */
  readonly settings?: Readonly<Record<string, string | number | boolean | object>>;
}

/** The events of a broker, with their arguments. They report only clients' actions, not the program's own. */
export interface BrokerEvents {
  connect: [client: ClientInfo];
  /** The connection has ended, whichever side closed it. */
  disconnect: [client: ClientInfo];
  /** The filters that were granted. */
  subscribe: [client: ClientInfo, filters: readonly string[]];
  unsubscribe: [client: ClientInfo, filters: readonly string[]];
  /** The broker has taken a message of this client. */
  publish: [client: ClientInfo, message: Message];
}

/** A running broker. */
export interface Broker extends EventEmitter<BrokerEvents> {
  readonly port: number;
  /** Undefined without a WebSocket listener. */
  readonly webSocketPort: number | undefined;
  /** The clients that are connected now. */
  readonly clients: readonly ClientInfo[];
  /** Resolves when the broker has taken the message, as it would acknowledge it to a client; rejects when it refuses it. */
  publish(topic: string, payload: string | Uint8Array, options?: PublishOptions): Promise<void>;
  /**
   * Passes every message that matches the filter to `listener`, retained ones first. Once the subscription is in
   * effect, it resolves to a function that unsubscribes.
   */
  subscribe(
    filter: string,
    listener: (message: ReceivedMessage) => void,
    options?: SubscribeOptions,
  ): Promise<() => void>;
  /** Ends the client's connection; its session and will are treated as the client has asked for. False if there is none. */
  kick(clientId: string): boolean;
  /** Disconnects all clients and closes everything. It is safe to call again. */
  close(): Promise<void>;
}
