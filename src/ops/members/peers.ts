import type { Client } from '../../rpc/client.js';
import { type RpcResult, rpcFailure } from '../../rpc/failure.js';
import { methodPath } from '../../rpc/service.js';
import type { ServerRow } from '../../rpc/service-view.js';
import type { RpcTransport } from '../../rpc/transport.js';
import type { Address, HostId } from '../../underlay/message.js';
import type { Peer, Peers } from './calls-doctor.js';
import { type NodeReport, nodeService, serverIdOf } from './node-service.js';

/** The most hosts that are asked for a report at once. Further hosts are shown without one. */
const ASKED_MAX = 256;

export type Answers = ReadonlyMap<HostId, RpcResult<NodeReport>>;

/** Asks the hosts for their reports in parallel. It takes no longer than the deadline of the `report` method. */
export async function askReports(
  client: Client<typeof nodeService.methods>,
  hosts: readonly HostId[],
): Promise<Answers> {
  const asked = hosts.slice(0, ASKED_MAX);
  const answers = await Promise.all(asked.map(host => client.report.ask({ host })));
  return new Map(asked.map((host, at) => [host, answers[at]!]));
}

/** Asks one host for its report over a new connection, because the known state of the shared one may be seconds old. */
export function askOverNewConnection(
  transport: RpcTransport,
  host: HostId,
  address: Address,
): Promise<RpcResult<NodeReport>> {
  const { request, response, deadlineMs } = nodeService.methods.report;
  const channel = transport.open(address);
  return new Promise(resolve => {
    const finish = (result: RpcResult<NodeReport>): void => {
      clearTimeout(timer);
      channel.close();
      resolve(result);
    };
    const late = rpcFailure('deadline', `no answer within ${deadlineMs / 1_000} s`);
    const timer = setTimeout(() => finish(late), deadlineMs);
    const context = { deadlineMs, tenant: '', server: serverIdOf(host) };
    channel.unary(methodPath(nodeService.name, 'report'), request.encode({ host }), context, {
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

/** Returns the state of each host as an RPC target. `answers` is empty if no host was asked. */
export function peersOf(hosts: readonly HostId[], servers: readonly ServerRow[], answers: Answers): Peers {
  const byHost = new Map(servers.map(row => [row.host, row]));
  return new Map(
    hosts.map((host): [HostId, Peer] => {
      const row = byHost.get(host);
      return [
        host,
        {
          address: row?.announcement.address,
          isDraining: row?.announcement.draining === true,
          isBroken: row !== undefined && row.brokenForMs >= 0,
          answer: answers.get(host),
        },
      ];
    }),
  );
}
