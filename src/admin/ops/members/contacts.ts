import { z } from 'zod';
import { type RpcResult, rpcFailure } from '../../../cluster/rpc/failure.js';
import { methodPath } from '../../../cluster/rpc/service.js';
import type { ServerRow } from '../../../cluster/rpc/service-view.js';
import type { RpcTransport } from '../../../cluster/rpc/transport.js';
import type { Address, HostId } from '../../../cluster/underlay/message.js';
import type { NodeRequest } from '../../control/nodes.js';

const amount = z.number().min(0);

/** The report that a node gives about itself. */
export const nodeReport = z.object({
  uptimeMs: amount,
  connections: amount,
  /** The longest event-loop delay of the main thread in the last ten seconds. */
  loopDelayMs: amount,
  /** The utilization of the node's busiest thread, from 0 to 1. */
  utilization: amount,
  heapBytes: amount,
  residentBytes: amount,
  /** The node's local health multiplier, from 0 (healthy) to 8. */
  health: amount,
  /** The problems that the node sees by itself. */
  findings: z.array(z.string()).readonly(),
  /** The hosts that the node has lost. A node that has started since their failure cannot know them. */
  lost: z.array(z.object({ id: z.int(), name: z.string(), address: z.string(), sinceMs: amount })).optional(),
  /** The settings that should be the same on all nodes. */
  settings: z.array(z.object({ key: z.string(), value: z.string() })).readonly(),
});

export type NodeReport = z.infer<typeof nodeReport>;
export type Setting = NodeReport['settings'][number];
export type Reports = ReadonlyMap<HostId, RpcResult<NodeReport>>;

/** The state of another host as a target of RPC calls. */
export interface NodeContact {
  /** The RPC address that the host announces, or undefined if it announces no services. */
  readonly address: Address | undefined;
  /** True if the host has announced that it is shutting down. */
  readonly isDraining: boolean;
  /** True if the last connection to the host broke or could not be opened. */
  readonly isBroken: boolean;
  /** The result of the report request that was just sent, or undefined if the host was not asked. */
  readonly answer: RpcResult<NodeReport> | undefined;
}

export type NodeContacts = ReadonlyMap<HostId, NodeContact>;

/** Asks one host for its report over a new connection, because the known state of the shared one may be seconds old. */
export function requestOverNewConnection(
  report: NodeRequest<object, NodeReport>,
  transport: RpcTransport,
  host: HostId,
  address: Address,
): Promise<RpcResult<NodeReport>> {
  const { request, response, deadlineMs } = report.method;
  const channel = transport.open(address);
  return new Promise(resolve => {
    const finish = (result: RpcResult<NodeReport>): void => {
      clearTimeout(timer);
      channel.close();
      resolve(result);
    };
    const late = rpcFailure('deadline', `no answer within ${deadlineMs / 1_000} s`);
    const timer = setTimeout(() => finish(late), deadlineMs);
    const context = { deadlineMs, tenant: '', server: String(host) };
    channel.unary(methodPath(report.service, report.name), request.encode({ host }), context, {
      done: body => {
        const value = response.decode(body);
        finish(
          value === undefined
            ? rpcFailure('unknown-outcome', 'its answer is not a valid report')
            : { kind: 'ok', value },
        );
      },
      failed: finish,
    });
  });
}

/** Returns the state of each host as an RPC target. `responses` is empty if no host was asked. */
export function contactsOf(
  hosts: readonly HostId[],
  servers: readonly ServerRow[],
  responses: Reports,
): NodeContacts {
  const byHost = new Map(servers.map(row => [row.host, row]));
  return new Map(
    hosts.map((host): [HostId, NodeContact] => {
      const row = byHost.get(host);
      return [
        host,
        {
          address: row?.announcement.address,
          isDraining: row?.announcement.draining === true,
          isBroken: row !== undefined && row.brokenForMs >= 0,
          answer: responses.get(host),
        },
      ];
    }),
  );
}
