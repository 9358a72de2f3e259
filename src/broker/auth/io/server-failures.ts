/** Tells the failures of a server from those that one client causes, so that one bad device raises no outage. */
import { hashText } from '../../../common/base/hash.js';
import { type Failure, OutsideServer, type Probe } from '../../../common/base/outside-server.js';
import { UnavailableError } from '../../../common/plugin/plugin.js';

/**
 * A failed request says one of these about its server:
 *
 *   unreachable  no connection could be opened
 *   silent       it has not answered in time
 *   outage       it would have failed any request
 *   unclear      it has failed this request, and may answer others
 *   values       it works, and has rejected the client's values
 */
export type FailureKind = 'unreachable' | 'silent' | 'outage' | 'unclear' | 'values';

/** Any other UnavailableError, such as that of an unusable answer, is of the kind `unclear`. */
export class ServerError extends UnavailableError {
  readonly kind: FailureKind;

  constructor(kind: FailureKind, message: string) {
    super(message);
    this.kind = kind;
  }
}

function kindOf(error: Error): FailureKind {
  return error instanceof ServerError ? error.kind : 'unclear';
}

export function failureOf(error: Error): Failure {
  return { reason: error.message, isUnreachable: kindOf(error) === 'unreachable' };
}

const OUTAGE_CLIENTS = 3;
const ANSWERED_SLOTS = 4096;

/**
 * Counts the requests of one source. An unclear failure is mild, unless the server has answered the same question
 * before, or has failed {@link OUTAGE_CLIENTS} clients since its last answer. A rejection of values is an answer, or a
 * mild failure if the server has taken them before.
 */
export class RequestWatch {
  readonly server: OutsideServer;
  /** The hashes of recently answered questions. */
  private readonly answered = new Int32Array(ANSWERED_SLOTS);
  private readonly failedClients = new Set<string>();

  constructor(probe: Probe) {
    this.server = new OutsideServer(probe);
  }

  /** Counts a request when it ends. */
  watch<Response>(request: Promise<Response>, client: string, question: string): Promise<Response> {
    const hash = hashText(question, 1);
    const slot = (hash >>> 0) % ANSWERED_SLOTS;
    request.then(
      () => {
        this.answered[slot] = hash;
        this.failedClients.clear();
        this.server.count();
      },
      error => this.server.count(this.judge(error, client, this.answered[slot] === hash)),
    );
    return request;
  }

  private judge(error: Error, client: string, wasAnswered: boolean): Failure | undefined {
    const { failedClients } = this;
    const kind = kindOf(error);
    if (kind === 'values') return wasAnswered ? { reason: error.message, isMild: true } : undefined;
    if (kind !== 'unclear' || wasAnswered) return failureOf(error);
    if (failedClients.size < OUTAGE_CLIENTS) failedClients.add(client);
    return { reason: error.message, isMild: failedClients.size < OUTAGE_CLIENTS };
  }
}
