/** The responses of a sink's target to a batch. */

export interface Problem {
  readonly reason: string;
  readonly remedy?: string | undefined;
  /** The positions of the records that the target has stored nevertheless. */
  readonly stored?: ReadonlySet<number>;
}

/** A record of the batch may be at fault, or the batch is too large as a whole. */
export interface Rejection extends Problem {
  readonly kind: 'rejected';
  readonly isTooLarge?: boolean;
  /** True if the error does not say that the data is wrong, as with the HTTP status 500. */
  readonly isAmbiguous?: boolean;
}

/** The target or the settings seem to be at fault, so the same records may succeed later. */
export interface Failure extends Problem {
  readonly kind: 'failed';
  readonly isTimeout?: boolean;
  /** True if the target broke off while it handled the batch. Like a time-out, that can be the effect of one record. */
  readonly isAborted?: boolean;
  readonly retryAfterMs?: number | undefined;
}

export type Outcome = { readonly kind: 'stored' } | Rejection | Failure;
