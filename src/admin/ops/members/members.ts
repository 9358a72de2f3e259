import { getHeapStatistics } from 'node:v8';
import type { RpcResult } from '../../../cluster/rpc/failure.js';
import type { Rpc } from '../../../cluster/rpc/rpc.js';
import type { Directive } from '../../../cluster/rpc/traffic.js';
import type { HostRecord } from '../../../cluster/underlay/message.js';
import { assert } from '../../../common/base/assert.js';
import { Onset } from '../../../common/base/dates.js';
import { residentBytes } from '../../../common/base/io/resident-memory.js';
import { CONNECTIONS, LOOP_UTILIZATION, TRANSPORT_INDEX, total } from '../../../common/base/metrics.js';
import type { ClusterState } from '../../control/cluster.js';
import type { FeatureContext } from '../../control/control.js';
import type { Finding } from '../../control/finding.js';
import { NOTHING, type NodeRequest, nodeRequest } from '../../control/nodes.js';
import { isUnreachable } from './calls-doctor.js';
import { CommonSettings } from './common-settings.js';
import type { NodeContacts } from './contacts.js';
import {
  contactsOf,
  type NodeReport,
  nodeReport,
  type Reports,
  requestOverNewConnection,
} from './contacts.js';
import { diagnose, type LocalKnowledge } from './members-doctor.js';
import { reach, worthReaching } from './reach.js';
import {
  type Evicted,
  hostsInView,
  type MembersReport,
  membersReport,
  type WantedHost,
  withLossesOfOthers,
  withResponses,
} from './report.js';
import { type ServicesReport, servicesReport } from './services.js';
import { changeTraffic, type TrafficChange, type TrafficReport, trafficReport } from './traffic.js';

const SERVICE = 'members';
/** The doctor probes at most this many hosts that do not answer calls. */
const UNRESPONSIVE_MAX = 32;
/** A node's report lists at most this many of its problems. */
const FINDINGS_MAX = 16;
const TRANSPORTS = Object.keys(TRANSPORT_INDEX).length;

type Context = Pick<FeatureContext, 'config' | 'env' | 'nodes'> & {
  readonly threads: Pick<FeatureContext['threads'], 'blocks'>;
  readonly node: Pick<FeatureContext['node'], 'loopDelayMs' | 'fullDisk'>;
};

/** Answers an operator's questions about the members and their services. */
export class Members {
  readonly report: NodeRequest<object, NodeReport>;
  private readonly cluster: ClusterState;
  private readonly context: Context;
  private readonly start: Onset;
  private readonly settings: CommonSettings;

  constructor(cluster: ClusterState, context: Context) {
    const { config, nodes } = context;
    this.cluster = cluster;
    this.context = context;
    this.start = new Onset(context.env.clock);
    this.settings = new CommonSettings(config);
    const report = nodeRequest({ request: NOTHING, response: nodeReport, handle: () => this.ownReport() });
    this.report = nodes.serve(SERVICE, { report }, { groups: config.rpc.groups }).report;
  }

  /** Returns the members as this node sees them, without asking other nodes. */
  view(): MembersReport {
    const { cluster } = this;
    const { config, env } = this.context;
    return membersReport(
      cluster.machine,
      cluster.modules(),
      config.cluster.env,
      cluster.standing,
      env.clock.wallMs(),
    );
  }

  /** Returns the members together with each node's own report. A silent node delays the result by 1.5 s. */
  async members(): Promise<MembersReport> {
    const reports = await this.collectReports();
    return withLossesOfOthers(withResponses(this.view(), reports), reports);
  }

  /** Diagnoses the cluster. It queries all nodes and probes their TCP ports, which may take seconds. */
  async doctor(isThorough = true): Promise<Finding[]> {
    const [requested, reached] = await Promise.all([
      this.collectReports(),
      reach(worthReaching(this.diagnosisInput(), isThorough)),
    ]);
    const unresponsive = [...this.contacts(requested)]
      .filter(([, contact]) => isUnreachable(contact))
      .slice(0, UNRESPONSIVE_MAX);
    // A call that failed as unavailable may not have dialed at all, so it is repeated on a new connection.
    const repeated = unresponsive
      .filter(([, { answer }]) => answer?.kind === 'unavailable')
      .map(async ([host, { address }]) => {
        const { transport } = this.cluster.services!;
        return [host, await requestOverNewConnection(this.report, transport, host, address!)] as const;
      });
    const [ports, again] = await Promise.all([
      reach(unresponsive.map(([, { address }]) => address!)),
      Promise.all(repeated),
    ]);
    const reports = new Map([...requested, ...again]);
    const input = this.diagnosisInput();
    const report = withResponses(input.report, reports);
    return diagnose({
      ...input,
      report,
      contacts: this.contacts(reports),
      reached: new Map([...reached, ...ports]),
    });
  }

  async servicesReport(): Promise<ServicesReport> {
    const responses = await this.collectReports();
    const hosts = hostsInView(this.cluster.machine, this.cluster.standing);
    return servicesReport({ report: this.view(), hosts, rpc: this.rpc, answers: responses });
  }

  traffic(): TrafficReport {
    const { rpc } = this;
    return { services: rpc === undefined ? [] : trafficReport(rpc).services };
  }

  /** Sets or removes a directive. Call it only on a member, because no other node can share directives. */
  changeTraffic(
    service: string | undefined,
    prefix: string,
    weights: Directive['weights'] | undefined,
  ): TrafficChange {
    const { rpc } = this;
    assert(rpc !== undefined, 'a member has services');
    return changeTraffic(rpc, service, prefix, weights);
  }

  evict(wanted: WantedHost): Evicted {
    const { machine, driver, standing } = this.cluster;
    if (standing !== 'member') return { kind: 'out', standing };
    const among = (all: readonly { readonly record: HostRecord }[]) =>
      all
        .map(({ record: { id, name, address } }) => ({ id, name, address }))
        .filter(({ name, id }) => ('id' in wanted ? id === wanted.id : name === wanted.name));
    const members = among(machine.hosts());
    const hosts = members.length > 0 ? members : among(machine.lostHosts());
    const [host, ...others] = hosts;
    if (host === undefined) return { kind: 'unknown' };
    if (others.length > 0) return { kind: 'ambiguous', hosts };
    return driver.act(one => one.evict(host.id)) ? { kind: 'evicted', host } : { kind: 'unknown' };
  }

  leave(): Promise<void> {
    return this.cluster.leave();
  }

  /** The RPC layer, or undefined after this node has left. */
  private get rpc(): Rpc | undefined {
    return this.cluster.standing === 'left' ? undefined : this.cluster.services?.rpc;
  }

  private diagnosisInput(): LocalKnowledge {
    const { machine, driver, underlay, yielded, joining } = this.cluster;
    return {
      report: this.view(),
      ...this.cluster.links(),
      relayed: machine.hosts().flatMap(({ record, isRelayed }) => (isRelayed ? record.id : [])),
      probeIntervalMs: this.context.config.cluster.probeIntervalMs,
      seeds: driver.seeds(),
      seedStates: machine.seedStates(),
      refusals: machine.refusals(),
      staleRefused: driver.counters.refusedStale,
      conflicts: underlay.conflicts.all(),
      yielded,
      joining,
      fullDisk: this.context.node.fullDisk(),
    };
  }

  private async collectReports(): Promise<Reports> {
    const { responses, silent } = await this.report.requestAll({});
    const reports: Map<number, RpcResult<NodeReport>> = new Map(
      silent.map(({ id, failure }) => [id, failure]),
    );
    for (const { id, value } of responses) reports.set(id, { kind: 'ok', value });
    return reports;
  }

  private contacts(reports: Reports): NodeContacts {
    const servers = this.rpc?.view(this.report.service).servers() ?? [];
    const hosts = hostsInView(this.cluster.machine, this.cluster.standing).map(({ record }) => record.id);
    return contactsOf(hosts, servers, reports);
  }

  /** Builds this node's report from local knowledge only. Asking other nodes here would recurse. */
  private async ownReport(): Promise<NodeReport> {
    const settings = await this.settings.read();
    const { machine } = this.cluster;
    const { env, threads, node } = this.context;
    const [heapUsed, rss] = [getHeapStatistics().used_heap_size, residentBytes()];
    const findings = diagnose({
      ...this.diagnosisInput(),
      reached: new Map(),
      contacts: this.contacts(new Map()),
    })
      .filter(({ severity }) => severity === 'wrong')
      .map(({ what }) => what);
    return {
      uptimeMs: Math.max(0, env.clock.wallMs() - this.start.dateMs),
      connections: total(threads.blocks, CONNECTIONS, TRANSPORTS),
      utilization: Math.max(...threads.blocks.map(({ values }) => values[LOOP_UTILIZATION]!)),
      loopDelayMs: node.loopDelayMs(),
      heapBytes: heapUsed,
      residentBytes: rss,
      health: machine.healthScore(),
      findings: findings.slice(0, FINDINGS_MAX),
      lost: this.view().lost.slice(0, FINDINGS_MAX),
      settings,
    };
  }
}
