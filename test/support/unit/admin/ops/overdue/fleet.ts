/**
 * Simulates devices on several nodes, without sockets and in simulated time. The activity of connections, the records, the
 * survey and the check are the real ones. Only the mqtt threads and the requests between nodes are replaced.
 */

import { NodeRecords } from '../../../../../../src/admin/ops/devices/node-records.js';
import { type RowScan, sliceOfRows } from '../../../../../../src/admin/ops/devices/rows.js';
import { type Rule, Rules } from '../../../../../../src/admin/ops/devices/rules.js';
import { type RankingQuery, Survey } from '../../../../../../src/admin/ops/devices/survey.js';
import { Check } from '../../../../../../src/admin/ops/overdue/check.js';
import { Activity } from '../../../../../../src/broker/mqtt/connection/activity.js';
import { ByteWriter } from '../../../../../../src/common/base/bytes.js';
import {
  deviceKey,
  OPEN,
  OUTCOME,
  writeConnection,
  writeRow,
} from '../../../../../../src/common/clients/device-record.js';
import type { ClientEvent } from '../../../../../../src/common/contract/events.js';

export const START_MS = 1_800_000_000_000;
export const [SECOND, MINUTE, HOUR, DAY] = [1_000, 60_000, 3_600_000, 86_400_000];

export interface SimulatedConnection {
  readonly key: string;
  readonly node: SimulatedNode;
  readonly address: string;
  readonly activity: Activity;
}

interface SimulatedNode {
  readonly id: number;
  readonly name: string;
  readonly records: NodeRecords;
  readonly open: Map<string, SimulatedConnection>;
  isSilent: boolean;
}

const writer = new ByteWriter();

export class Fleet {
  nowMs = START_MS;
  rules = new Rules([]);
  readonly nodes: SimulatedNode[];
  readonly events: ClientEvent[] = [];

  constructor(nodeCount: number, bytesMax = 2 ** 24) {
    const options = { bytesMax, keepMs: 14 * DAY, file: undefined, nowMs: () => this.nowMs };
    this.nodes = Array.from({ length: nodeCount }, (_, id) => {
      const records = new NodeRecords({ ...options, isDiskFull: () => false, openRows: async () => [] });
      records.downtime.noteUp(START_MS);
      return { id, name: 'abc'[id]!, records, open: new Map(), isSilent: false };
    });
  }

  /** Takes the period of each prefix in milliseconds, or undefined for an exemption. */
  setRules(periods: Record<string, number | undefined>): void {
    const ruleOf = ([prefix, ms]): Rule => ({ tenant: 'default', prefix, periodSeconds: ms && ms / 1000 });
    this.rules = new Rules(Object.entries(periods).map(ruleOf));
  }

  connect(clientId: string, at = 0, address = '10.0.0.1'): SimulatedConnection {
    const activity = Object.assign(new Activity(), { connectedAtMs: this.nowMs });
    const connection = {
      key: deviceKey({ tenant: 'default', clientId }),
      node: this.nodes[at]!,
      address,
      activity,
    };
    connection.node.open.set(connection.key, connection);
    return connection;
  }

  publish({ activity }: SimulatedConnection): void {
    activity.addTraffic(this.nowMs, 1, 20, 0, 0);
  }

  end(connection: SimulatedConnection, outcome: number = OUTCOME.LOST): void {
    connection.node.open.delete(connection.key);
    this.write(writer.reset(), connection, outcome);
    connection.node.records.table.add(writer.view().toString('latin1'));
  }

  /** Connects, publishes once and leaves. */
  visit(clientId: string, at = 0, address?: string): void {
    const connection = this.connect(clientId, at, address);
    this.publish(connection);
    this.end(connection);
  }

  survey(): Promise<Survey> {
    const answer = (handle: (node: SimulatedNode, request: never) => unknown) => ({
      request: async (id: number, request: never) => ({
        kind: 'ok',
        value: handle(this.nodes[id]!, request),
      }),
    });
    const service = {
      state: { requestAll: async () => this.states() },
      scan: answer((node, scan: RowScan & { thread?: number }) =>
        scan.thread === undefined ? node.records.scan(scan) : this.scanOpen(node, scan),
      ),
      find: answer((node, { keys }) => [...this.findOpen(node, keys), ...node.records.lookUp(keys)]),
    };
    return Survey.begin(service as never, this.nodes[0]!.records, this.rules);
  }

  async rank(query: Partial<RankingQuery> = {}) {
    const ranking = await (await this.survey()).rank({
      view: 'overdue',
      limit: 1_000,
      silentSeconds: 300,
      ...query,
    });
    return { ...ranking, ids: ranking.items.map(({ clientId }) => clientId) };
  }

  async expected(clientId: string) {
    return (await (await this.survey()).history({ tenant: 'default', clientId }))?.expected;
  }

  /** Runs a check, and returns its events as texts. */
  async check(): Promise<string[]> {
    const count = this.events.length;
    const output = {
      node: 'a',
      dateOf: (atMs: number) => atMs,
      report: events => this.events.push(...events),
    };
    await new Check(await this.survey(), this.nodes[0]!.records.reported, output as never).run(() => true);
    return this.events.slice(count).map(({ clientid, event }) => `${clientid} ${event}`);
  }

  private states() {
    const { nowMs, nodes } = this;
    const responses = nodes
      .filter(({ isSilent }) => !isSilent)
      .map(({ id, name, records }) => {
        const outages = records.downtime.outagesAt(nowMs);
        return { id, name, value: { ...records.state, nowMs, keepMs: 14 * DAY, mqttThreads: 1, outages } };
      });
    return { responses, missing: nodes.flatMap(({ isSilent, name }) => (isSilent ? name : [])) };
  }

  private write(to: ByteWriter, { key, address, activity }: SimulatedConnection, outcome: number): void {
    const summary = activity.summaryAt(this.nowMs);
    summary.outcome = outcome;
    summary.breaks = outcome === OUTCOME.LOST ? 1 : 0;
    const { by, reasonCode, reason } = OPEN;
    const { connectedAtMs } = activity;
    const connection = {
      by,
      reasonCode,
      reason,
      connectedAtMs,
      atMs: this.nowMs,
      user: '',
      address,
      port: 1,
    };
    writeConnection(writeRow(to, key, summary), connection, summary);
  }

  private scanOpen({ open }: SimulatedNode, scan: RowScan) {
    const keys = [...open.keys()].filter(key => key >= scan.from).sort();
    return sliceOfRows(
      keys,
      scan,
      key => key,
      (to, key) => this.write(to, open.get(key)!, OUTCOME.CONNECTED),
    );
  }

  private findOpen({ open }: SimulatedNode, keys: readonly string[]) {
    return keys.flatMap((key, at) => {
      const { activity, address } = open.get(key) ?? {};
      if (activity === undefined) return [];
      const connections = [{ connectedAtMs: activity.connectedAtMs, user: '', address, port: 1 }];
      return { at, summary: activity.summaryAt(this.nowMs), connections };
    });
  }
}
