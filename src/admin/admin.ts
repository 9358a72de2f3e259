/**
 * Room `admin`: what an operator sees of a cluster, and what he tells it to do.
 *
 *   members*.ts, calls-doctor.ts   the nodes, how they reach each other, who is to go
 *   maintenance*.ts                how a node is emptied before it is stopped, and clients are spread again
 *   services*.ts, traffic.ts       the services of all nodes, and which servers get whose calls
 *   ranges*.ts, map-routes.ts      the replicated storage: its stores, ranges, balancers and rules; the cluster's map
 *   state-routes.ts                what the cluster keeps, on its way to a backup and from there
 *   places*.ts, moving.ts          which group of stores keeps a tenant, and how it gets there
 *   finding.ts                     what the doctor says, whatever it is about
 *   node-service.ts                what nodes ask each other about themselves
 *   io/                            the administration port, its token and its client; asking all nodes, and trying their ports
 *
 * A subject has up to three files: what is known, as plain data (`members.ts`); what a doctor makes of that
 * (`members-doctor.ts`); and the routes of the administration port (`members-routes.ts`). Commands and tables that show the
 * same to people are in `cli`, which knows these types and nothing else of a node.
 *
 * Invariants
 * - Nothing here belongs to a running node. What is asked of one is an interface that is declared here (`MembersSource`,
 *   `ServicesSource`, `KvSource`), and node hands itself in. So a test needs no process, and a simulation can be operated.
 * - Reports are plain data that JSON carries as it is; their fields are a promise to scripts.
 * - Words that came from another machine go through `clean` before a terminal sees them.
 * - A route refuses with a status and a sentence that says what was wanted; it never throws for what somebody typed.
 */

/** By method and path, `GET /cluster/members`. */
export type Routes = ReadonlyMap<string, Route>;

/** `body` is what a POST brought, undefined when it brought nothing. */
export type Route = (body: unknown) => Answer | Promise<Answer>;

/** `body` becomes JSON. A refusal is `{ error }`. */
export interface Answer {
  readonly status: number;
  readonly body: object;
}

export function refusal(status: number, error: string): Answer {
  return { status, body: { error } };
}
