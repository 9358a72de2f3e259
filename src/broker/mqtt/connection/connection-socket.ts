import type { Forecast } from '../../../common/clients/clients.js';
import type { QueueLimits } from '../../../common/contract/inbox.js';
import type { ClientSocket } from '../../transport/transport.js';
import type { Publication } from '../message/publication.js';

/** The socket of a connection. It comes from a listener, or from a client inside this process. */
export interface ConnectionSocket extends ClientSocket {
  /** Set only for the local end of one of this broker's bridges. */
  readonly bridge?: LocalBridge;
  /** True for a client of the program that embeds the broker. */
  readonly isProgram?: boolean;
}

/** A bridge joins its tenant without a login, and its queue has limits of its own. */
export interface LocalBridge extends QueueLimits {
  readonly tenant: string;
  /** Says what the bridge would do with a message that it got now. */
  forecast(topic: string, qos: number, payloadBytes: number): Forecast;
  /** While this returns true, stored messages wait (session/bridge-session.ts). */
  isFull?(): boolean;
  /** Takes the session's messages in place of the connection (session/direct-session.ts). */
  readonly receiver?: DirectReceiver;
}

/** A part of the broker that consumes a session's messages. It acknowledges them with PUBACK, as a client does. */
export interface DirectReceiver {
  /** While this is true, stored messages wait. The next PUBACK looks again. */
  readonly isFull: boolean;
  /** The publication may be kept. `packetId` and `seq` are 0 for a message that is not stored. */
  receive(
    publication: Publication,
    packetId: number,
    seq: number,
    isRedelivery: boolean,
    ids: readonly number[] | null,
  ): void;
}
