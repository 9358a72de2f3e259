import type { ClusterState } from '../../control/cluster.js';
import { type CollectedMetric, collected } from '../../control/metrics.js';
import { metricFamilies } from '../metric-families.js';
import { fingerprint, hostsInView } from './report.js';

const { family, single, labelled } = metricFamilies('shoalmq_cluster_');

/** Returns the `shoalmq_cluster_*` metrics. They all come from the main thread and have no `thread` label. */
export function clusterMetrics(sources: ClusterState): CollectedMetric[] {
  return [
    ...viewMetrics(sources),
    ...protocolMetrics(sources),
    ...networkMetrics(sources),
    ...connectionMetrics(sources),
    indexMetric(sources),
  ];
}

/** Reports the nodes whose subscription index lacks some of this node's subscriptions. */
function indexMetric({ links }: ClusterState): CollectedMetric {
  const help = 'Seconds since another node that lacks subscriptions of this node last confirmed some.';
  return collected('gauge', 'shoalmq_index_behind', help, ['host'], () =>
    links().laggards.map(({ host, sinceMs }) => [{ host }, (Date.now() - sinceMs) / 1000]),
  );
}

function viewMetrics(cluster: ClusterState): CollectedMetric[] {
  const { machine, driver, events } = cluster;
  return [
    single('member', '1 while this node is in the cluster, and 0 after it has left or was evicted.', () =>
      cluster.standing === 'member' ? 1 : 0,
    ),
    labelled(
      'hosts',
      'Hosts by state as this node sees them, including itself. The node keeps trying to contact the hosts that it has lost.',
      'state',
      () => {
        const hosts = hostsInView(machine, cluster.standing);
        const suspects = hosts.filter(({ state }) => state === 'suspect').length;
        return {
          alive: hosts.length - suspects,
          suspect: suspects,
          lost: cluster.standing === 'member' ? machine.lostHosts().length : 0,
        };
      },
    ),
    single(
      'view_fingerprint',
      'Fingerprint of the list of hosts that this node sees. It is equal on all nodes once they agree on that list.',
      () => fingerprint(hostsInView(machine, cluster.standing).map(({ record }) => record.id)),
    ),
    single('health_score', 'Local health multiplier: 0 is healthy, 8 the worst.', () =>
      machine.healthScore(),
    ),
    single(
      'incarnation',
      'Incarnation number: how often this host has had to reissue its membership record.',
      () => machine.self.incarnation,
    ),
    labelled(
      'events_total',
      'Changes of the cluster membership that this node has seen since it started.',
      'event',
      () => Object.fromEntries(events),
    ),
    labelled(
      'seeds',
      'Seeds by state: addresses that have answered, addresses that have never answered, and names that do not resolve.',
      'state',
      () => {
        const states = machine.seedStates();
        const responded = states.filter(({ answeredMs }) => answeredMs > 0).length;
        return {
          answered: responded,
          unanswered: states.length - responded,
          unresolved: driver.seeds().filter(({ error }) => error !== '').length,
        };
      },
    ),
  ];
}

function protocolMetrics({ machine: { counters } }: ClusterState): CollectedMetric[] {
  return [
    single('probes_total', 'Probes started.', () => counters.probes),
    single('probe_failures_total', 'Probes without any answer.', () => counters.probeFailures),
    single(
      'indirect_probes_total',
      'Probes that other hosts were asked to relay.',
      () => counters.indirectProbes,
    ),
    single(
      'suspicions_total',
      'Times that a host was suspected of having failed.',
      () => counters.suspicions,
    ),
    single(
      'refutations_total',
      'Times that this host refuted a gossip message about itself.',
      () => counters.refutations,
    ),
    single('failures_total', 'Hosts that were declared failed.', () => counters.failures),
    single('heals_total', 'Lost hosts that were found again.', () => counters.heals),
    labelled(
      'rumours_total',
      'Gossip messages about hosts that were sent and received.',
      'direction',
      () => ({ out: counters.rumoursSent, in: counters.rumoursHeard }),
    ),
    labelled('joins_total', 'Join requests sent and received.', 'direction', () => ({
      out: counters.joinsSent,
      in: counters.joinsHeard,
    })),
    single(
      'map_repairs_total',
      'Times that a comparison found a difference between the host maps of two nodes.',
      () => counters.mapRepairs,
    ),
    single('map_resends_total', 'Changes of the host map sent again.', () => counters.mapResends),
    single('map_malformed_total', 'Malformed messages about the host map.', () => counters.mapMalformed),
  ];
}

function networkMetrics({ machine, driver }: ClusterState): CollectedMetric[] {
  const { counters } = driver;
  return [
    family(
      'packets_total',
      'Cluster packets sent and received. The path "datagram" is UDP, and "stream" is TCP.',
      ['path', 'direction'],
      () => [
        [{ path: 'datagram', direction: 'in' }, counters.datagramsIn],
        [{ path: 'datagram', direction: 'out' }, counters.datagramsOut],
        [{ path: 'stream', direction: 'in' }, counters.streamPacketsIn],
        [{ path: 'stream', direction: 'out' }, counters.streamPacketsOut],
      ],
    ),
    family(
      'packet_bytes_total',
      'Bytes of cluster packets, without IP, UDP and TCP headers.',
      ['path', 'direction'],
      () => [
        [{ path: 'datagram', direction: 'in' }, counters.datagramBytesIn],
        [{ path: 'datagram', direction: 'out' }, counters.datagramBytesOut],
        [{ path: 'stream', direction: 'in' }, counters.streamBytesIn],
        [{ path: 'stream', direction: 'out' }, counters.streamBytesOut],
      ],
    ),
    labelled('refused_packets_total', 'Packets that were dropped unread.', 'reason', () => ({
      key: counters.refusedKey,
      replay: counters.refusedReplay,
      stale: counters.refusedStale,
      malformed: counters.refusedMalformed + counters.undecodable,
    })),
    family(
      'refused_senders',
      'Addresses whose packets were refused; only the last 256 are counted.',
      ['reason'],
      () => {
        const refusals = machine.refusals();
        return (['environment', 'key', 'replay', 'malformed', 'evicted'] as const).map(
          reason => [{ reason }, refusals.filter(({ why }) => why === reason).length] as const,
        );
      },
    ),
    labelled('unreachable_total', 'Packets that the network reported as undeliverable.', 'path', () => ({
      datagram: counters.unreachableDatagram,
      stream: counters.unreachableStream,
    })),
    labelled(
      'oversize_total',
      'Messages that were too large for a UDP datagram. They were sent over TCP instead, or dropped if they were too large for that too.',
      'outcome',
      () => ({ promoted: counters.promoted, dropped: counters.tooLarge }),
    ),
  ];
}

function connectionMetrics({ driver }: ClusterState): CollectedMetric[] {
  return [
    labelled('refused_connections_total', 'Incoming connections that were refused.', 'reason', () => {
      const stats = driver.stats();
      return {
        tls: stats?.tlsFailed ?? 0,
        crowded: stats?.inboundCrowdedOut ?? 0,
        no_packet: stats?.inboundDropped ?? 0,
      };
    }),
    labelled(
      'send_failures_total',
      'Packets that could not be sent, and names that did not resolve.',
      'reason',
      () => {
        const stats = driver.stats();
        return {
          datagram: stats?.datagramErrors ?? 0,
          stream: stats?.streamPacketsLost ?? 0,
          name: stats?.namesFailed ?? 0,
        };
      },
    ),
    labelled('streams', 'Open connections of the cluster.', 'direction', () => {
      const stats = driver.stats();
      return { in: stats?.inboundNow ?? 0, out: stats?.outboundNow ?? 0 };
    }),
  ];
}
