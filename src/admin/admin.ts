/**
 * Component `admin` reports the state of a cluster to operators, and carries out their commands.
 *
 * | files | subject |
 * | --- | --- |
 * | members*.ts | the nodes of the cluster; eviction and leaving |
 * | calls-doctor.ts, links-doctor.ts | whether nodes reach each other by RPC and over the message links |
 * | maintenance*.ts | draining a node before it is stopped, and rebalancing clients |
 * | services*.ts, traffic.ts | the RPC services of all nodes, and the traffic directives |
 * | ranges*.ts, map-routes.ts | the replicated storage: stores, ranges, balancers, rules, and the cluster's map |
 * | state-routes.ts | reading the stored state for a backup, and importing it |
 * | places*.ts, moving.ts | which store group has each tenant, and moving a tenant between groups |
 * | finding.ts | the doctor's findings, and formatting helpers |
 * | node-service.ts | the RPC service through which nodes report on themselves |
 * | io/ | the administration port with its token and client; querying other nodes and probing their ports |
 *
 * A subject has up to three files: its report as plain data (`members.ts`), the doctor's findings about that report
 * (`members-doctor.ts`), and its routes on the administration port (`members-routes.ts`). The commands and tables that
 * show reports to people are in `cli`, which knows these types and nothing else about a node.
 *
 * Invariants
 * - This component does not depend on a running node. It declares the interfaces that it needs (`Membership`,
 *   `ServiceControl`, `KvSource`), and `node` implements them. Tests therefore need no process, and a simulation can be
 *   operated like a real cluster.
 * - Reports are plain data that JSON carries unchanged. Scripts rely on their fields, so fields are never renamed.
 * - Text from another machine passes through `clean` before it reaches a terminal.
 * - A route refuses bad input with a status and a sentence that says what it expected. It never throws for user input.
 */

/** The routes of the administration port, keyed by method and path, such as `GET /cluster/members`. */
export type Routes = ReadonlyMap<string, Route>;

/** Handles one request. `body` is the parsed JSON of a POST, or undefined if the request had no body. */
export type Route = (body: unknown) => Answer | Promise<Answer>;

/** An HTTP response whose `body` is sent as JSON. The body of a refusal is `{ error }`. */
export interface Answer {
  readonly status: number;
  readonly body: object;
}

export function refusal(status: number, error: string): Answer {
  return { status, body: { error } };
}
