import type { CollectedMetric } from '../../control/metrics.js';
import { collected, type Values } from '../../control/metrics.js';
import type { Overlay } from '../../overlay/overlay.js';
import type { RpcHost } from '../../rpc/io/rpc-host.js';
import { SERVER_STATES, serverState } from './services.js';

/** Returns the `shoalmq_rpc_*` metrics of calls between nodes. They are 0 until the RPC port opens. */
export function rpcMetrics(hostOf: () => RpcHost | undefined): CollectedMetric[] {
  const server = (
    type: 'counter' | 'gauge',
    short: string,
    help: string,
    read: (server: RpcHost['server']) => number,
  ) =>
    collected(type, `shoalmq_rpc_${short}`, help, [], () => {
      const host = hostOf();
      return [[{}, host === undefined ? 0 : read(host.server)]];
    });
  return [
    server(
      'gauge',
      'connections',
      'Connections of other nodes to this one.',
      ({ connections }) => connections,
    ),
    server('gauge', 'calls_running', 'Calls from other nodes that run here.', found => found.callsRunning),
    server('counter', 'calls_total', 'Calls from other nodes.', ({ counters }) => counters.calls),
    server('counter', 'accepted_total', 'Connections accepted.', ({ counters }) => counters.accepted),
    collected(
      'counter',
      'shoalmq_rpc_refused_connections_total',
      'Connections closed by this node.',
      ['reason'],
      () => {
        const counters = hostOf()?.server.counters;
        return [
          [{ reason: 'limit' }, counters?.refusedAtLimit ?? 0],
          [{ reason: 'tls' }, counters?.tlsFailed ?? 0],
          [{ reason: 'crowded' }, counters?.crowdedOut ?? 0],
        ];
      },
    ),
    collected(
      'gauge',
      'shoalmq_rpc_servers',
      'RPC servers of the services that this node provides or calls, by state.',
      ['state'],
      () => servers(hostOf()),
    ),
  ];
}

/** Returns the `shoalmq_overlay_*` metrics of agents (groups of hosts) and their messages. */
export function overlayMetrics(overlay: Overlay): CollectedMetric[] {
  const one = (type: 'counter' | 'gauge', short: string, help: string, read: () => number) =>
    collected(type, `shoalmq_overlay_${short}`, help, [], () => [[{}, read()]]);
  return [
    one(
      'gauge',
      'agents',
      'Agents (groups of hosts) that this host belongs or belonged to.',
      () => overlay.entries().agents!,
    ),
    one(
      'gauge',
      'entries',
      'Members and entries of shared maps, of all groups.',
      () => overlay.entries().slots ?? 0,
    ),
    one(
      'gauge',
      'unacknowledged_messages',
      'Reliable messages to other hosts that were not acknowledged yet.',
      () => overlay.entries().unacknowledged ?? 0,
    ),
    one('counter', 'resent_messages_total', 'Reliable messages sent again.', () => overlay.retries),
    one(
      'counter',
      'malformed_messages_total',
      'Payloads that could not be decoded.',
      () => overlay.malformed,
    ),
  ];
}

function servers(host: RpcHost | undefined): Values<'state'> {
  const rpc = host?.rpc;
  const states = (rpc?.services() ?? []).flatMap(name => rpc!.view(name).servers()).map(serverState);
  return SERVER_STATES.map(state => [{ state }, states.filter(found => found === state).length] as const);
}
