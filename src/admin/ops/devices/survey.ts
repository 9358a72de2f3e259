import { setImmediate as nextTurn } from 'node:timers/promises';
import type { RpcResult } from '../../../cluster/rpc/failure.js';
import { duration } from '../../../common/base/duration.js';
import { byteString, clientOfKey, deviceKey, joinSummaries } from '../../../common/clients/device-record.js';
import type { Device, DeviceHistory, DeviceRanking } from '../../../common/clients/devices.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { silenceOf } from '../../../common/clients/words.js';
import type { NodeName, Responses } from '../../control/nodes.js';
import { ChangingIds, type DeviceVisitor, type FoldedDevice } from './changing-ids.js';
import { type Deletion, Deletions } from './deletions.js';
import { WARNING_MS } from './downtime.js';
import { Expectations } from './expectations.js';
import type { FixedIds } from './fixed-ids.js';
import { stemOf, widened } from './id-shapes.js';
import type { NodeRecords } from './node-records.js';
import {
  describeDevice,
  type KnownDevice,
  type Ranked,
  Ranking,
  type RankingSettings,
  roundedTraffic,
} from './ranking.js';
import { joinRows, type RowSource } from './rows.js';
import type { Rules } from './rules.js';
import type { DeviceService, NodeState } from './service.js';

export const LOOKED_UP_MAX = 100;

export interface RankingQuery extends RankingSettings {
  readonly tenant?: string | undefined;
  readonly prefix?: string | undefined;
}

/** The questions to all nodes for one request. A node that has failed to answer is not asked again. */
export class Survey {
  readonly expectations: Expectations;
  private readonly service: DeviceService;
  private readonly states: Responses<NodeState>['responses'];
  private readonly silent: Set<string>;
  private readonly departed: readonly string[];
  /** A ranking may take as much memory as the records of this node. */
  private readonly bytesMax: number;
  /** The time of the node whose clock is furthest ahead. */
  private readonly nowMs: number;

  private constructor(
    service: DeviceService,
    states: Responses<NodeState>,
    departed: readonly string[],
    rules: Rules,
    bytesMax: number,
  ) {
    this.service = service;
    this.states = states.responses;
    this.silent = new Set(states.missing);
    this.departed = departed.filter(name => !this.silent.has(name));
    this.bytesMax = bytesMax;
    this.nowMs = Math.max(...this.states.map(({ value }) => value.nowMs));
    const outages = this.states.flatMap(({ value }) => (value.mqttThreads > 0 && value.outages) || []);
    this.expectations = new Expectations(rules, outages, this.nowMs);
    this.expectations.isWhole = this.silent.size === 0;
  }

  /** Asks for the state of each node, and gives it the deletions that it has missed. `records` are those of this node. */
  static async begin(service: DeviceService, records: NodeRecords, rules: Rules): Promise<Survey> {
    // A node that returns during the request is not asked, so it must still count as departed.
    const { departed } = records.downtime;
    const states = await service.state.requestAll({});
    const survey = new Survey(service, states, departed, rules, records.options.bytesMax);
    const deletions = new Deletions();
    deletions.add(survey.states.flatMap(({ value }) => value.deletions));
    await survey.spread(deletions.all);
    return survey;
  }

  get missing(): string[] {
    return [...this.silent].sort();
  }

  /** False if a device may have a record that this survey does not see. */
  get isComplete(): boolean {
    return this.silent.size + this.departed.length === 0;
  }

  /** Passes the devices whose keys have a prefix to a visitor. */
  async scan(keyPrefix: string, visitor: DeviceVisitor): Promise<void> {
    const { rules, outages } = this.expectations;
    const ids = new ChangingIds(this.bytesMax, rules, visitor, outages);
    await joinRows(this.sources(keyPrefix), keyPrefix, (key, summary) => ids.add(key, summary), nextTurn);
    ids.finish();
  }

  /** Returns whether some client id of a tenant begins with a prefix. */
  async knowsPrefix(tenant: string, prefix: string): Promise<boolean> {
    const keyPrefix = byteString(`${tenant}\0${prefix}`);
    const slices = await Promise.all(this.sources(keyPrefix).map(source => source(keyPrefix)));
    return slices.some(slice => slice?.rows);
  }

  async rank(query: RankingQuery): Promise<DeviceRanking> {
    const { tenant, prefix = '' } = query;
    const ranking = new Ranking(query, this.expectations);
    await this.scan(
      tenant === undefined ? '' : byteString(`${tenant}\0${widened(prefix)}`),
      prefix === '' ? ranking : onlyWithPrefix(byteString(prefix), ranking),
    );
    const top = ranking.cut();
    const items: Device[] = [];
    for (let at = 0; at < top.length; at += LOOKED_UP_MAX)
      items.push(...(await this.describe(top.slice(at, at + LOOKED_UP_MAX), ranking)));
    return {
      items,
      total: ranking.total - (top.length - items.length),
      counts: ranking.counts,
      recordedTenants:
        prefix === ''
          ? undefined
          : Array.from(ranking.recordedTenants, key => clientOfKey(key).tenant).sort(),
      traffic: roundedTraffic(ranking.traffic),
      ...this.coverage(),
    };
  }

  private async describe(top: readonly Ranked[], ranking: Ranking): Promise<Device[]> {
    const found = await this.lookUp(top.map(({ key }) => key));
    return top.flatMap(({ key, folded, isPart, successorKey }, at) => {
      const known = found[at];
      // The sources were read at different times, so a device that has just moved may have seemed to be gone.
      if (known === undefined || ranking.scoreOf(key, (folded ?? known).summary) === undefined) return [];
      const device = describeDevice(known, this.expectations, folded, successorKey);
      return isPart ? { ...device, expected: undefined } : device;
    });
  }

  async history(client: ClientKey): Promise<DeviceHistory | undefined> {
    const [known] = await this.lookUp([deviceKey(client)]);
    return known && { ...describeDevice(known, this.expectations), ...this.coverage() };
  }

  /** Returns what is expected of the whole device, if the id is one of its changing ids. It can take as long as a ranking. */
  async foldOf(
    client: ClientKey,
    fixed?: FixedIds,
  ): Promise<Pick<Device, 'expected' | 'folded' | 'possiblyReplacedBy'> | undefined> {
    const wanted = deviceKey(client);
    if (fixed?.has(wanted, this.nowMs)) return undefined;
    let device: FoldedDevice | undefined;
    let successor: string | undefined;
    let scannedIds = 0;
    await this.scan(stemOf(wanted.slice(0, -1)), {
      device(key, _summary, _folded, successorKey) {
        scannedIds++;
        if (key === wanted) successor = successorKey;
      },
      changingId(key, _, folded) {
        scannedIds++;
        if (key === wanted) device = folded;
      },
    });
    if (successor !== undefined) return { possiblyReplacedBy: clientOfKey(successor).clientId };
    if (device === undefined) return void fixed?.add(wanted, this.nowMs, scannedIds);
    const { key, summary, ids, prefix } = device;
    return { expected: this.expectations.ofFolded(key, summary), folded: { ids, prefix } };
  }

  /** Forgets the devices of a tenant whose ids have a prefix, and returns how many had a past connection. */
  async forgetAll(tenant: string, prefix: string): Promise<number> {
    const { counts } = await this.rank({ view: 'gone', tenant, prefix, limit: 1, silentSeconds: 0 });
    await this.spread([[byteString(`${tenant}\0${prefix}`), this.nowMs]]);
    return counts.recorded;
  }

  /** Returns whether an answering node had a past connection of the device. */
  async forget(client: ClientKey): Promise<boolean> {
    const history = await this.history(client);
    await this.spread([[deviceKey(client), this.nowMs]]);
    return history?.connections.some(({ by }) => by !== undefined) === true;
  }

  /** Says how far back the records reach, and what they lack. */
  coverage(): Pick<DeviceRanking, 'recordedSinceMs' | 'missing' | 'warnings'> {
    const { nowMs, missing } = this;
    const serving = this.states.filter(({ value }) => value.mqttThreads > 0);
    const beginnings = serving.map(({ value }) => Math.max(value.beganAtMs, nowMs - value.keepMs));
    const warnings = [
      ...this.departed.map(
        name =>
          `Node ${name} has left the cluster or has failed, so its records are missing. If it still runs, devices that seem gone may be connected to it.`,
      ),
      ...serving.flatMap(({ name, value }) => gapsOf(name, value)),
    ];
    if (missing.length > 0)
      warnings.unshift(
        `It is unknown which devices are gone, because ${silenceOf(missing)}. A device may be connected there, and those that were only there are not listed.`,
      );
    return {
      recordedSinceMs: serving.length === 0 ? nowMs : Math.max(...beginnings),
      missing,
      warnings: warnings.length === 0 ? undefined : warnings,
    };
  }

  private sources(prefix: string): RowSource[] {
    return this.states.flatMap(node =>
      [undefined, ...Array(node.value.mqttThreads).keys()].map(
        thread => (from: string) =>
          this.ask(node, () => this.service.scan.request(node.id, { thread, prefix, from })),
      ),
    );
  }

  /** Returns what the nodes know about each of up to `LOOKED_UP_MAX` devices. Unlike a scan, it misses no connection that is just ending. */
  async lookUp(keys: string[]): Promise<(KnownDevice | undefined)[]> {
    const found: (KnownDevice | undefined)[] = keys.map(() => undefined);
    const askNode = async (node: NodeName) => {
      const sightings = await this.ask(node, () => this.service.find.request(node.id, { keys }));
      for (const { at, summary, connections } of sightings ?? []) {
        const known = found[at];
        const added = connections.map(({ atMs, ...rest }) => ({ node: node.name, ...rest, endedAtMs: atMs }));
        found[at] = {
          key: keys[at]!,
          summary: known === undefined ? summary : joinSummaries(known.summary, summary),
          connections: [...(known?.connections ?? []), ...added],
        };
      }
    };
    await Promise.all(this.states.map(askNode));
    return found;
  }

  private async spread(all: readonly Deletion[]): Promise<void> {
    const calls = this.states.map(node => {
      const applied = new Map(node.value.deletions);
      const deletions = all.filter(([prefix, untilMs]) => untilMs > (applied.get(prefix) ?? 0));
      return (
        deletions.length > 0 && this.ask(node, () => this.service.forget.request(node.id, { deletions }))
      );
    });
    await Promise.all(calls);
  }

  private async ask<T>({ name }: NodeName, call: () => Promise<RpcResult<T>>): Promise<T | undefined> {
    const result = this.silent.has(name) ? undefined : await call();
    if (result?.kind === 'ok') return result.value;
    this.silent.add(name);
    this.expectations.isWhole = false;
    return undefined;
  }
}

/** Passes on the ids that begin with a prefix, and the devices that have such an id. */
function onlyWithPrefix(idPrefix: string, visitor: DeviceVisitor): DeviceVisitor {
  const matches = (key: string) => key.startsWith(idPrefix, key.indexOf('\0') + 1);
  const matching = new WeakSet<FoldedDevice>();
  return {
    device(key, summary, folded, successorKey) {
      if (folded === undefined ? matches(key) : matching.has(folded))
        visitor.device(key, summary, folded, successorKey);
    },
    changingId(key, summary, folded) {
      if (!matches(key)) return;
      matching.add(folded);
      visitor.changingId(key, summary, folded);
    },
  };
}

function gapsOf(name: string, { nowMs, keepMs, gapUntilMs, evictedUntilMs }: NodeState): string[] {
  if (keepMs === 0) return [`Node ${name} knows only its open connections, because devices.keepDays is 0.`];
  const gaps = [
    nowMs - gapUntilMs < WARNING_MS &&
      `Node ${name} has lost records in a crash or under overload, so devices that left it more than ${duration(nowMs - gapUntilMs)} ago may be missing, or show an earlier connection as their last.`,
    nowMs - evictedUntilMs < keepMs &&
      `Node ${name} had no space for some records that are older than ${duration(nowMs - evictedUntilMs)}. Raise devices.bytesMax.`,
  ];
  return gaps.filter(gap => gap !== false);
}

/** The devices of a cluster, as the routes see them. */
export interface Surveyed {
  survey(): Promise<Survey>;
}
