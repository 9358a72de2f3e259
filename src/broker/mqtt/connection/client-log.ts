import { CONNECTION_ERROR, isConnectionError } from '../../../common/base/connection-error.js';
import type { Log } from '../../../common/base/env.js';
import { LimitedLog } from '../../../common/base/limited-log.js';
import type { RefusalKind } from '../../../common/clients/refusals.js';
import { DROP_TEXTS } from '../../../common/contract/drops.js';
import type { Action, Identity } from '../../../common/plugin/plugin.js';
import { REASON } from '../../codec/codec.js';
import {
  type ClientSocket,
  type CloseCause,
  NAMES_CERTIFICATE,
  type OnRejected,
} from '../../transport/transport.js';
import type { ListenerAccess } from './listener-access.js';
import { RecentRefusals } from './recent-refusals.js';

/** Each thread has these limits. They are separate, so that a flood of denied packets hides no refused client. */
const REFUSALS_PER_SECOND_MAX = 50;
const DENIALS_PER_SECOND_MAX = 10;
const LOSSES_PER_SECOND_MAX = 10;
/** A longer topic is cut off in the log. */
const TOPIC_LENGTH_MAX = 256;
const REASON_LENGTH_MAX = 512;
const FILTER_DENIED = 'the client may not subscribe to the filter';
const DENIED = {
  publish: 'a PUBLISH is denied: the client may not publish to the topic',
  subscribe: `a SUBSCRIBE is denied: ${FILTER_DENIED}`,
} as const;

/** A connection that ends with one of these reason codes has not been refused anything. */
const ORDINARY_ENDS: ReadonlySet<unknown> = new Set([REASON.keepAliveTimeout, REASON.sessionTakenOver]);
/** A session's connection that ends with one of these has sent a message that the broker does not take. */
const ENDS_BY_MESSAGE: ReadonlySet<unknown> = new Set([
  REASON.packetTooLarge,
  REASON.qosNotSupported,
  REASON.retainNotSupported,
  REASON.topicNameInvalid,
  REASON.topicAliasInvalid,
]);

/** The fields of a log line: the MQTT 5 reason code and, for a violation, the clause. */
interface Fields {
  readonly reasonCode?: number;
  readonly [name: string]: unknown;
}

/** A connection as the log sees it. */
interface Logged {
  readonly socket: ClientSocket;
  readonly access: ListenerAccess;
  readonly identity: Identity | null;
  readonly client: ClientName;
  readonly isInternal: boolean;
}

/** Identifies a client in the log and in traces. */
export interface ClientName {
  readonly tenant: string | undefined;
  readonly clientId: string | undefined;
  readonly user: string | undefined;
}

/**
 * Logs refused, disconnected and lost clients and denied packets at level info, and ordinary connects and disconnects at
 * level debug. Info lines are rate-limited, so that thousands of retrying clients cannot fill the disk. `recent`
 * counts every refusal, also those without a line.
 */
export class ClientLog {
  readonly recent: RecentRefusals;
  private readonly log: Log;
  private readonly refusals: LimitedLog;
  private readonly denials: LimitedLog;
  private readonly losses: LimitedLog;
  private readonly warnings: LimitedLog;
  private readonly errors: LimitedLog;

  constructor(log: Log, nowMs: () => number) {
    const info = (fields: object, message: string) => log.info(fields, message);
    this.log = log;
    this.recent = new RecentRefusals(nowMs);
    this.refusals = new LimitedLog(info, REFUSALS_PER_SECOND_MAX, nowMs);
    this.denials = new LimitedLog(info, DENIALS_PER_SECOND_MAX, nowMs);
    this.losses = new LimitedLog(info, LOSSES_PER_SECOND_MAX, nowMs);
    this.warnings = new LimitedLog((fields, message) => log.warn(fields, message), 1, nowMs);
    this.errors = new LimitedLog((fields, message) => log.error(fields, message), 1, nowMs);
  }

  /** Logs a refused CONNECT. `because` differs between clients with the same reason. */
  refused(connection: Logged, fields: Fields, reason: string, because?: string): void {
    const fieldsOf = () => ({ ...fields, ...(because && { because }), ...nameOf(connection) });
    this.refusals.write(fieldsOf, `a client is refused: ${reason}`);
    this.count(connection, 'connection', fields.reasonCode, reason, undefined, () => because);
  }

  /** Logs a connection that the broker ends. */
  rejected(connection: Logged, fields: Fields, reason: string): void {
    const { reasonCode } = fields;
    this.refusals.write(() => ({ ...fields, ...nameOf(connection) }), reason);
    if (ORDINARY_ENDS.has(reasonCode)) return;
    const isMessage = connection.identity !== null && ENDS_BY_MESSAGE.has(reasonCode);
    this.count(connection, isMessage ? 'message' : 'connection', reasonCode, reason);
  }

  /** Logs an exception in the handling of a connection's input. */
  failed(connection: Logged, err: unknown): void {
    this.errors.write(() => ({ err, ...nameOf(connection) }), CONNECTION_ERROR);
  }

  /** Logs a socket that has closed without a DISCONNECT, unless it is a health check, and returns the reason. */
  lost(connection: Logged, cause: CloseCause | undefined, isHealthCheck: boolean): string {
    if (cause?.kind === 'protocol')
      this.count(
        connection,
        'connection',
        undefined,
        `the listener cannot use the client's input: ${cause.reason}`,
      );
    const failure = cause?.kind === 'error' ? `the socket failed with ${cause.code}` : cause?.reason;
    const reason = failure ?? 'the client closed its socket without a DISCONNECT';
    if (connection.identity !== null && !connection.isInternal && !isHealthCheck)
      this.losses.write(() => nameOf(connection), reason);
    return reason;
  }

  /** Logs a connection that a listener rejected before any MQTT packet was read. */
  readonly notAdmitted: OnRejected = (remoteAddress, remotePort, reason) => {
    const log = isConnectionError(reason) ? this.errors : this.refusals;
    log.write(() => ({ remoteAddress, remotePort }), reason);
    // A cause of its own for each certificate would displace the other causes.
    const [cause, user = ''] = reason.split(NAMES_CERTIFICATE, 2);
    const client = { clientId: '', user, address: remoteAddress ?? '', listener: '' };
    this.recent.add({ kind: 'connection', cause: cause! }, client);
  };

  /** Logs a PUBLISH to a topic, or a SUBSCRIBE to a filter, for which the client has no permission. */
  denied(
    connection: Logged,
    tenant: string,
    action: Action,
    topic: string,
    because: () => string | undefined,
    cause = action === 'publish' ? DROP_TEXTS.not_authorized : FILTER_DENIED,
  ): void {
    const fieldsOf = () => ({
      tenant,
      topic: topic.slice(0, TOPIC_LENGTH_MAX),
      because: because()?.slice(0, REASON_LENGTH_MAX),
      ...nameOf(connection),
    });
    this.denials.write(fieldsOf, DENIED[action]);
    const kind = action === 'publish' ? 'message' : 'subscription';
    this.count(connection, kind, REASON.notAuthorized, cause, topic, because);
  }

  /** Counts a refusal without writing a line. */
  count(
    { client, socket, access }: Logged,
    kind: RefusalKind,
    reasonCode: number | undefined,
    cause: string,
    topic?: string,
    because?: () => string | undefined,
  ): void {
    const { tenant, clientId = '', user = '' } = client;
    const shown = {
      clientId: shownUserName(clientId),
      user: shownUserName(user),
      address: socket.remoteAddress,
      listener: access.name,
    };
    this.recent.add({ kind, tenant, reasonCode, cause }, shown, topic, because);
  }

  /** Logs a subscription to `$queue/…` that reaches no queue. */
  missingQueue(connection: Logged, tenant: string, filter: string, because: string): void {
    const fieldsOf = () => ({
      tenant,
      filter: filter.slice(0, TOPIC_LENGTH_MAX),
      because,
      ...nameOf(connection),
    });
    this.warnings.write(fieldsOf, 'a SUBSCRIBE names a queue that does not exist');
  }

  /** Logs a reader whose output is suspended, because the kernel keeps `socketBytes` for it. */
  suspended(connection: Logged, socketBytes: number): void {
    this.warnings.write(
      () => ({ socketBytes, ...nameOf(connection) }),
      'socket buffers fill the memory, so the output to a client that is behind waits, and its QoS 0 messages may be dropped; make the client read faster, or give the node more memory',
    );
  }

  lifecycle(connection: Logged, what: string): void {
    if (this.log.isLevelEnabled?.('debug') !== false) this.log.debug(nameOf(connection), what);
  }
}

/**
 * Hides a user name that contains a JSON Web Token, which some clients send there instead of in the password, also
 * behind a word such as `Bearer`. The parts between dots are tested one by one, so that the time stays linear.
 */
export function shownUserName(userName: string): string {
  if (!userName.includes('.')) return userName;
  const parts = userName.split('.').slice(0, -1);
  const hasToken = parts.some(
    (part, at) => /^e[wy][\w-]+$/.test(part) && /e[wy][\w-]{10}/.test(parts[at - 1] ?? ''),
  );
  return hasToken ? '(a token)' : userName;
}

function nameOf(connection: Logged): object {
  const { remoteAddress, remotePort, transport } = connection.socket;
  const { clientId, user } = connection.client;
  const login = connection.identity?.grant?.link;
  return {
    clientId,
    user: user && shownUserName(user),
    login,
    remoteAddress,
    remotePort,
    transport,
    listener: connection.access.name,
  };
}
