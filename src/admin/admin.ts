/**
 * Component `admin` reports the state of a cluster to operators, and carries out their commands.
 *
 * | files | subject |
 * | --- | --- |
 * | members*.ts | the nodes of the cluster; eviction and leaving |
 * | calls-doctor.ts, links-doctor.ts | whether nodes reach each other by RPC and over the message links |
 * | maintenance*.ts | draining a node before it is stopped, and rebalancing clients |
 * | services*.ts, traffic.ts | the RPC services of all nodes, and the traffic directives |
 * | ranges*.ts, map-commands.ts | the replicated storage: stores, ranges, balancers, rules, and the cluster's map |
 * | state-commands.ts | reading the stored state for a backup, and importing it |
 * | places*.ts, moving.ts | which store group has each tenant, and moving a tenant between groups |
 * | finding.ts | the doctor's findings, and formatting helpers |
 * | node-service.ts | the RPC service through which nodes report on themselves |
 * | stats-service.ts | the RPC service through which nodes report their counters |
 * | io/ | the HTTP listener; the administration port's token and client; querying other nodes and probing their ports |
 *
 * A subject has up to three files: its report as plain data (`ranges.ts`), the doctor's findings about that report
 * (`ranges-doctor.ts`), and its commands (`ranges-commands.ts`). The HTTP routes are in `api`. The tables that show
 * reports to people are in `cli`, which knows these types and nothing else about a node.
 *
 * Invariants
 * - This component does not depend on a running node. It declares the interfaces that it needs (`KvSource`,
 *   `MaintenanceSource`), and `node` implements them. Tests therefore need no process, and a simulation can be
 *   operated like a real cluster.
 * - Reports are plain data that JSON carries unchanged. Scripts rely on their fields, so fields are never renamed.
 * - Text from another machine passes through `clean` before it reaches a terminal.
 * - A command refuses bad input with a status and a sentence that says what it expected. It never throws for user input.
 */

/** The outcome of an operator's request, as an HTTP status and a body that is sent as JSON. */
export type Answer<Body = object> = { readonly status: number; readonly body: Body } | Refusal;

export interface Refusal {
  readonly status: number;
  /** `code` is the error code that the routes under /api/v5 report instead of the default for the status. */
  readonly body: { readonly error: string; readonly code?: string };
}

export function ok<const Body>(body: Body): Answer<Body> {
  return { status: 200, body };
}

export function refusal(status: number, error: string): Refusal {
  return { status, body: { error } };
}
