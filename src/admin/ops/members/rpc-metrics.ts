import type { Overlay } from '../../../cluster/overlay/overlay.js';
import type { RpcHost } from '../../../cluster/rpc/io/rpc-host.js';
import type { CollectedMetric, Values } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import { SERVER_STATES, serverState } from './services.js';

/** Returns the `shoalmq_rpc_*` metrics of calls between nodes. They are 0 until the RPC port opens. */
export function rpcMetrics(hostOf: () => RpcHost | undefined): CollectedMetric[] {
  const { family, single, labelled } = metricFamilies('shoalmq_rpc_');
  return [
    single('connections', 'Connections of other nodes to this one.', () => hostOf()?.server.connections ?? 0),
    single(
      'calls_running',
      'Calls from other nodes that run here.',
      () => hostOf()?.server.callsRunning ?? 0,
    ),
    single('calls_total', 'Calls from other nodes.', () => hostOf()?.server.counters.calls ?? 0),
    single('accepted_total', 'Connections accepted.', () => hostOf()?.server.counters.accepted ?? 0),
    labelled('refused_connections_total', 'Connections closed by this node.', 'reason', () => {
      const counters = hostOf()?.server.counters;
      return {
        limit: counters?.refusedAtLimit ?? 0,
        tls: counters?.tlsFailed ?? 0,
        crowded: counters?.crowdedOut ?? 0,
      };
    }),
    family(
      'servers',
      'RPC servers of the services that this node provides or calls, by state.',
      ['state'],
      () => servers(hostOf()),
    ),
  ];
}

/** Returns the `shoalmq_overlay_*` metrics of agents (groups of hosts) and their messages. */
export function overlayMetrics(overlay: Overlay): CollectedMetric[] {
  const { single } = metricFamilies('shoalmq_overlay_');
  return [
    single(
      'agents',
      'Agents (groups of hosts) that this host belongs or belonged to.',
      () => overlay.entries().agents!,
    ),
    single(
      'entries',
      'Members and entries of shared maps, of all groups.',
      () => overlay.entries().slots ?? 0,
    ),
    single(
      'unacknowledged_messages',
      'Reliable messages to other hosts that were not acknowledged yet.',
      () => overlay.entries().unacknowledged ?? 0,
    ),
    single('resent_messages_total', 'Reliable messages sent again.', () => overlay.retries),
    single('malformed_messages_total', 'Payloads that could not be decoded.', () => overlay.malformed),
  ];
}

function servers(host: RpcHost | undefined): Values<'state'> {
  const rpc = host?.rpc;
  const states = (rpc?.services() ?? []).flatMap(name => rpc!.view(name).servers()).map(serverState);
  return SERVER_STATES.map(state => [{ state }, states.filter(found => found === state).length] as const);
}
