import { defineService, unary } from '../../rpc/service.js';
import { table } from '../../rpc/table.js';
import { NodeFinding } from '../../schema/gen/node-finding.js';
import { NodeReport as ReportTable } from '../../schema/gen/node-report.js';
import { NodeReportRequest as RequestTable } from '../../schema/gen/node-report-request.js';
import { NodeSetting } from '../../schema/gen/node-setting.js';
import type { MessageBuilder } from '../../schema/schema.js';
import type { HostId } from '../../underlay/message.js';

/** The report that a node gives about itself when another node asks. */
export interface NodeReport {
  readonly host: HostId;
  readonly name: string;
  readonly version: string;
  readonly uptimeMs: number;
  /** The number of open MQTT connections. */
  readonly connections: number;
  /** The longest event-loop delay of the main thread in the last ten seconds. */
  readonly loopDelayMs: number;
  /** The utilization of the node's busiest thread, from 0 to 1. */
  readonly utilization: number;
  readonly heapBytes: number;
  readonly residentBytes: number;
  /** The node's local health multiplier, from 0 (healthy) to 8. */
  readonly health: number;
  /** The problems that the node's own doctor finds, limited to `FINDINGS_MAX`. */
  readonly findings: readonly string[];
  /** The number of findings before the list was truncated. */
  readonly findingsTotal: number;
  /** The settings that should be the same on all nodes. */
  readonly settings: readonly Setting[];
}

export interface Setting {
  readonly key: string;
  readonly value: string;
}

export interface NodeReportRequest {
  /** The id of the queried host, which is also the id of its RPC server. */
  readonly host: HostId;
}

/** These limit the number and length of the findings in a report. Anything beyond is truncated. */
export const FINDINGS_MAX = 16;
export const FINDING_LENGTH_MAX = 500;
const NAME_LENGTH_MAX = 255;
const SETTINGS_MAX = 128;
const REPORT_BYTES_MAX = 65_536;

const ASK_MS = 1_500;

const request = table<NodeReportRequest>({
  write: (builder, { host }) => RequestTable.createNodeReportRequest(builder, host),
  read(buffer) {
    const host = RequestTable.getRootAsNodeReportRequest(buffer).host();
    return isHost(host) ? { host } : undefined;
  },
});

const response = table<NodeReport>({
  write: writeReport,
  read: buffer => readReport(ReportTable.getRootAsNodeReport(buffer)),
});

/**
 * Every node of a cluster serves this. It reports the node's state for `cluster members`, the doctor and `services`.
 */
export const nodeService = defineService('node', {
  report: unary({
    request,
    response,
    idempotent: true,
    balance: 'direct',
    key: ({ host }) => serverIdOf(host),
    messageBytesMax: REPORT_BYTES_MAX,
    deadlineMs: ASK_MS,
  }),
});

/** Returns the id of a host's RPC server. Like the host id, it changes with every start of the process. */
export function serverIdOf(host: HostId): string {
  return String(host);
}

function writeReport(builder: MessageBuilder, report: NodeReport): number {
  const findings = report.findings.slice(0, FINDINGS_MAX).map(what => {
    return NodeFinding.createNodeFinding(builder, builder.createString(what.slice(0, FINDING_LENGTH_MAX)));
  });
  const vector = findings.length === 0 ? 0 : ReportTable.createFindingsVector(builder, findings);
  const settings = report.settings.slice(0, SETTINGS_MAX).map(({ key, value }) => {
    return NodeSetting.createNodeSetting(builder, builder.createString(key), builder.createString(value));
  });
  const settingsVector = settings.length === 0 ? 0 : ReportTable.createSettingsVector(builder, settings);
  const name = builder.createString(report.name);
  const version = builder.createString(report.version);
  ReportTable.startNodeReport(builder);
  ReportTable.addHost(builder, report.host);
  ReportTable.addName(builder, name);
  ReportTable.addVersion(builder, version);
  ReportTable.addUptimeMs(builder, report.uptimeMs);
  ReportTable.addConnections(builder, report.connections);
  ReportTable.addLoopDelayMs(builder, report.loopDelayMs);
  ReportTable.addUtilization(builder, report.utilization);
  ReportTable.addHeapBytes(builder, report.heapBytes);
  ReportTable.addResidentBytes(builder, report.residentBytes);
  ReportTable.addHealth(builder, report.health);
  ReportTable.addFindings(builder, vector);
  ReportTable.addFindingsTotal(builder, report.findingsTotal);
  ReportTable.addSettings(builder, settingsVector);
  return ReportTable.endNodeReport(builder);
}

function readReport(found: ReportTable): NodeReport | undefined {
  const findings: string[] = [];
  const count = Math.min(found.findingsLength(), FINDINGS_MAX);
  for (let at = 0; at < count; at++)
    findings.push((found.findings(at)?.what() ?? '').slice(0, FINDING_LENGTH_MAX));
  const report = {
    host: found.host(),
    name: (found.name() ?? '').slice(0, NAME_LENGTH_MAX),
    version: (found.version() ?? '').slice(0, NAME_LENGTH_MAX),
    uptimeMs: found.uptimeMs(),
    connections: found.connections(),
    loopDelayMs: found.loopDelayMs(),
    utilization: found.utilization(),
    heapBytes: found.heapBytes(),
    residentBytes: found.residentBytes(),
    health: found.health(),
    findings,
    findingsTotal: found.findingsTotal(),
    settings: readSettings(found),
  };
  const { uptimeMs, connections, loopDelayMs, utilization, heapBytes, residentBytes } = report;
  const amounts = [uptimeMs, connections, loopDelayMs, utilization, heapBytes, residentBytes];
  return isHost(report.host) && amounts.every(isAmount) ? report : undefined;
}

function readSettings(found: ReportTable): Setting[] {
  return Array.from({ length: Math.min(found.settingsLength(), SETTINGS_MAX) }, (_, at) => {
    const setting = found.settings(at);
    const [key, value] = [setting?.key() ?? '', setting?.value() ?? ''];
    return { key: key.slice(0, NAME_LENGTH_MAX), value: value.slice(0, NAME_LENGTH_MAX) };
  });
}

function isHost(value: number): boolean {
  return Number.isSafeInteger(value) && value > 0;
}

function isAmount(value: number): boolean {
  return Number.isFinite(value) && value >= 0;
}
