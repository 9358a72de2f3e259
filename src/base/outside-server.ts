/** The outcomes of the requests to a server within some time. */
export interface Outcomes {
  answered: number;
  failed: number;
  /** The reason of the last failure. It names no secret. */
  reason?: string | undefined;
}

/** A server of logins, rights, keys or events, as ops/servers watches it. */
export class OutsideServer {
  private readonly contact: () => Promise<unknown>;
  private outcomes: Outcomes = { answered: 0, failed: 0 };
  private probing: Promise<string | undefined> | undefined;

  /** `contact` tries the server without any effect there, and rejects with the reason of a failure. */
  constructor(contact: () => Promise<unknown>) {
    this.contact = contact;
  }

  /** Counts a request, which has failed if there is a reason. */
  count(reason?: string): void {
    this.outcomes[reason === undefined ? 'answered' : 'failed']++;
    if (reason !== undefined) this.outcomes.reason = reason;
  }

  /** Counts a request when it ends. */
  watch<Response>(request: Promise<Response>): Promise<Response> {
    request.then(
      () => this.count(),
      ({ message }: Error) => this.count(message),
    );
    return request;
  }

  /** Returns the outcomes since the last call. */
  takeOutcomes(): Outcomes {
    const { outcomes } = this;
    this.outcomes = { answered: 0, failed: 0 };
    return outcomes;
  }

  /**
   * Resolves to the reason why the server cannot be used, if there is one. Concurrent calls share a probe.
   */
  probe(): Promise<string | undefined> {
    this.probing ??= this.contact()
      .then(
        () => undefined,
        ({ message }: Error) => message,
      )
      .finally(() => (this.probing = undefined));
    return this.probing;
  }
}

/** A probe fails after this time, even if its source allows longer requests. */
export const PROBE_MS_MAX = 8_000;
