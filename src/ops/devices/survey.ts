import { setImmediate as nextTurn } from 'node:timers/promises';
import { duration } from '../../base/duration.js';
import { byteString, deviceKey, joinSummaries } from '../../clients/device-record.js';
import type { DeviceView } from '../../clients/device-views.js';
import type { DeviceHistory, DeviceRanking } from '../../clients/devices.js';
import type { ClientKey } from '../../clients/scan.js';
import { silenceOf } from '../../clients/words.js';
import type { NodeName, Responses } from '../../control/nodes.js';
import type { RpcResult } from '../../rpc/failure.js';
import { type Deletion, Deletions } from './deletions.js';
import { describeDevice, type KnownDevice, Ranking, roundedTraffic } from './ranking.js';
import { joinRows, type RowSource } from './rows.js';
import type { DeviceService, NodeState } from './service.js';

const LOOKED_UP_MAX = 100;
/** Answers warn of a crash, and of a node that has left, for this long. */
export const WARNING_MS = 86_400_000;

export interface RankingQuery {
  readonly view: DeviceView;
  readonly tenant?: string | undefined;
  readonly prefix?: string | undefined;
  readonly limit: number;
  readonly silentSeconds: number;
}

/** The questions to all nodes for one request. A node that has failed to answer is not asked again. */
export class Survey {
  private readonly service: DeviceService;
  private readonly states: Responses<NodeState>['responses'];
  private readonly silent: Set<string>;
  private readonly departed: readonly string[];
  /** The time of the node whose clock is furthest ahead. */
  private readonly nowMs: number;

  private constructor(service: DeviceService, states: Responses<NodeState>, departed: readonly string[]) {
    this.service = service;
    this.states = states.responses;
    this.silent = new Set(states.missing);
    this.departed = departed.filter(name => !this.silent.has(name));
    this.nowMs = Math.max(...this.states.map(({ value }) => value.nowMs));
  }

  /** Asks for the state of each node, and gives it the deletions that it has missed. `departed` names former members. */
  static async begin(service: DeviceService, departed: readonly string[]): Promise<Survey> {
    const survey = new Survey(service, await service.state.requestAll({}), departed);
    const deletions = new Deletions();
    deletions.add(survey.states.flatMap(({ value }) => value.deletions));
    await survey.spread(deletions.all);
    return survey;
  }

  get missing(): string[] {
    return [...this.silent].sort();
  }

  async rank({ view, tenant, prefix = '', limit, silentSeconds }: RankingQuery): Promise<DeviceRanking> {
    const ranking = new Ranking(view, limit, silentSeconds, this.nowMs);
    const idPrefix = byteString(prefix);
    const keyPrefix = tenant === undefined ? '' : byteString(`${tenant}\0${prefix}`);
    await joinRows(
      this.sources(keyPrefix),
      keyPrefix,
      (key, summary) => {
        if (prefix === '' || key.startsWith(idPrefix, key.indexOf('\0') + 1)) ranking.add(key, summary);
      },
      nextTurn,
    );
    const keys = ranking.keys();
    const found: KnownDevice[] = [];
    for (let at = 0; at < keys.length; at += LOOKED_UP_MAX)
      found.push(...(await this.lookUp(keys.slice(at, at + LOOKED_UP_MAX))));
    // The sources were read at different times, so a device that has just moved may have seemed to be gone.
    const items = found
      .filter(({ key, summary }) => ranking.scoreOf(key, summary) !== undefined)
      .map(known => describeDevice(known, this.nowMs, this.silent.size === 0));
    const total = ranking.total - (keys.length - items.length);
    return {
      items,
      total,
      counts: ranking.counts,
      traffic: roundedTraffic(ranking.traffic),
      ...this.coverage(),
    };
  }

  async history(client: ClientKey): Promise<DeviceHistory | undefined> {
    const [known] = await this.lookUp([deviceKey(client)]);
    return known && { ...describeDevice(known, this.nowMs, this.silent.size === 0), ...this.coverage() };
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
          `Node ${name} has left the cluster, so its records are missing. If it still runs, devices that seem gone may be connected to it.`,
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

  /** Returns the devices that some node knows, in the order of `keys`. */
  private async lookUp(keys: string[]): Promise<KnownDevice[]> {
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
    return found.filter(known => known !== undefined);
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
    return undefined;
  }
}

function gapsOf(name: string, { nowMs, keepMs, gapUntilMs, evictedUntilMs }: NodeState): string[] {
  if (keepMs === 0) return [`Node ${name} knows only its open connections, because devices.keepDays is 0.`];
  const gaps = [
    nowMs - gapUntilMs < WARNING_MS &&
      `Node ${name} has lost records in a crash or under overload, so devices that left it more than ${duration(nowMs - gapUntilMs)} ago may be missing.`,
    nowMs - evictedUntilMs < keepMs &&
      `Node ${name} had no space for some records that are older than ${duration(nowMs - evictedUntilMs)}. Raise devices.bytesMax.`,
  ];
  return gaps.filter(gap => gap !== false);
}
