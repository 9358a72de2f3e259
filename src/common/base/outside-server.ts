/** The failure of a request or a probe. */
export interface Failure {
  /** It names no secret. */
  readonly reason: string;
  /** True if the server could not be reached. A probe shows when that ends. */
  readonly isUnreachable?: boolean | undefined;
  /** True if nothing shows that good clients are refused. */
  readonly isMild?: boolean | undefined;
}

/** The outcomes of the requests to a server within some time. */
export interface Outcomes {
  answered: number;
  failed: number;
  /** The last severe failure, or else the first mild one. */
  failure?: Failure | undefined;
}

/** Tries a server without any effect there, and resolves to its failure if there is one. */
export type Probe = () => Promise<Failure | undefined>;

/** A server of logins, rights, keys or events, as ops/servers watches it. */
export class OutsideServer {
  private readonly contact: Probe;
  private outcomes: Outcomes = { answered: 0, failed: 0 };
  private probing: ReturnType<Probe> | undefined;

  constructor(contact: Probe) {
    this.contact = contact;
  }

  /** Counts a request, which the server has answered unless there is a failure. */
  count(failure?: Failure): void {
    const { outcomes } = this;
    outcomes[failure === undefined ? 'answered' : 'failed']++;
    if (failure?.isMild) outcomes.failure ??= failure;
    else if (failure !== undefined) outcomes.failure = failure;
  }

  /** Returns the outcomes since the last call. */
  takeOutcomes(): Outcomes {
    const { outcomes } = this;
    this.outcomes = { answered: 0, failed: 0 };
    return outcomes;
  }

  /** Concurrent calls share a probe. */
  probe(): ReturnType<Probe> {
    this.probing ??= this.contact().finally(() => (this.probing = undefined));
    return this.probing;
  }
}

/** A probe fails after this time, even if its source allows longer requests. */
export const PROBE_MS_MAX = 8_000;
