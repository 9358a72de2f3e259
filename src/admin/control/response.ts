/** The outcome of an operator's request, as an HTTP status and a body that is sent as JSON. */
export type Response<Body = object> = { readonly status: number; readonly body: Body } | Refusal;

export interface Refusal {
  readonly status: number;
  /** `code` is the error code that the routes under /api/v5 report instead of the default for the status. */
  readonly body: { readonly error: string; readonly code?: string };
}

export function ok<const Body>(body: Body): Response<Body> {
  return { status: 200, body };
}

export function refusal(status: number, error: string): Refusal {
  return { status, body: { error } };
}
