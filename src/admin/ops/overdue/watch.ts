/**
 * Lets one node of the cluster check for overdue devices, so that each change causes one event.
 *
 * The checking node sends its events, and then copies its reported devices to all nodes. Before each check, the nodes compare
 * their copies. The candidate with the newest copy checks, and among equals the one that has been a candidate longest. A node
 * that returns thus takes over only after it has the latest copy. This needs no quorum. If the checking node dies before it
 * has copied a change, or if the network is partitioned, another node repeats an event, with the same id.
 *
 * control/election.ts cannot make this choice. It picks the oldest candidate by gossip, whatever copy that one has, so a node
 * that has missed a copy would repeat `overdue` events and omit `returned` ones. Raft would need a quorum for each event.
 */
import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';
import { NOTHING, type Nodes, nodeRequest, type Responses } from '../../control/nodes.js';
import type { Devices } from '../devices/feature.js';
import { batchesOfChanges, type ReportedChanges, reportedChanges } from '../devices/reported.js';
import type { Check, EventOutput } from './check.js';

/** The devices are checked this often within the shortest period, but at least once in `INTERVAL_MS_MAX`. */
const CHECKS_PER_PERIOD = 10;
const INTERVAL_MS_MAX = 10_000;
/** A large fleet is checked less often, so that the checks take about 1 % of a core (`npm run perf -- clients`). */
const INTERVAL_MS_PER_DEVICE = 0.3;
/** A starting node counts as the latest candidate, so that the others wait for it if it has the newest copy. */
const STARTING = Number.MAX_SAFE_INTEGER;
/** A node that is slow to answer may be checking, so the others omit this many checks before they go on without it. */
const OMITTED_CHECKS_MAX = 2;

export function checkIntervalMs(shortestPeriodSeconds: number, devices: number): number {
  const wantedMs = Math.min(INTERVAL_MS_MAX, (shortestPeriodSeconds * 1000) / CHECKS_PER_PERIOD);
  return Math.max(wantedMs, devices * INTERVAL_MS_PER_DEVICE);
}

const copyState = z.object({ version: z.number(), candidateSinceMs: z.number().optional() });
type Copies = Responses<Data<typeof copyState>>['responses'];

function checkerOf(copies: Copies): Copies[number] | undefined {
  return copies
    .filter(({ value }) => value.candidateSinceMs !== undefined)
    .sort(
      ({ value: one }, { value: other }) =>
        other.version - one.version || one.candidateSinceMs! - other.candidateSinceMs!,
    )[0];
}

export class Watch {
  private readonly devices: Devices;
  private readonly output: EventOutput;
  private readonly service;
  private candidateSinceMs: number | undefined = STARTING;
  private omittedChecks = 0;
  private checkedAtMs = 0;
  private checkedDevices = 0;
  private isChecking = false;
  private hasOverflowed = false;

  constructor(nodes: Nodes, devices: Devices, output: EventOutput) {
    const { reported } = devices.records;
    this.devices = devices;
    this.output = output;
    this.service = nodes.serve('overdue', {
      state: nodeRequest({
        request: NOTHING,
        response: copyState,
        handle: () => ({ version: reported.version, candidateSinceMs: this.candidateSinceMs }),
      }),
      copy: nodeRequest({
        request: z.object({ clears: z.boolean(), changes: reportedChanges, version: z.number() }),
        response: NOTHING,
        handle({ clears, changes, version }) {
          if (clears) reported.clear();
          reported.apply(changes, version);
          return {};
        },
      }),
    });
  }

  setCandidate(isCandidate: boolean): void {
    const nowMs = this.devices.records.options.nowMs();
    this.candidateSinceMs = isCandidate ? Math.min(this.candidateSinceMs ?? nowMs, nowMs) : undefined;
  }

  /** Checks the devices if that is due, and if it is this node's task. */
  async tick(): Promise<void> {
    const nowMs = this.devices.records.options.nowMs();
    if (this.candidateSinceMs === undefined || this.isChecking) return;
    if (Math.abs(nowMs - this.checkedAtMs) < this.intervalMs()) return;
    this.checkedAtMs = nowMs;
    this.isChecking = true;
    try {
      const { responses, silent } = await this.service.state.requestAll({});
      if (!silent.some(({ failure }) => failure.kind === 'deadline')) this.omittedChecks = 0;
      else if (this.omittedChecks++ < OMITTED_CHECKS_MAX) return;
      if (checkerOf(responses)?.isSelf) await this.check(responses);
    } finally {
      this.isChecking = false;
    }
  }

  private intervalMs(): number {
    const periods = this.devices.rules.all.flatMap(({ periodSeconds }) => periodSeconds ?? []);
    return checkIntervalMs(Math.min(...periods), this.checkedDevices);
  }

  private async check(copies: Copies): Promise<void> {
    const { reported } = this.devices.records;
    const { Check } = await import('./check.js');
    const before = reported.version;
    const check = new Check(await this.devices.survey(), reported, this.output);
    await check.run(() => this.candidateSinceMs !== undefined);
    this.noteOutcome(check);
    const { version } = reported;
    const outdated = copies.filter(({ isSelf, value }) => !isSelf && value.version !== version);
    await Promise.all(
      outdated.map(({ id, value }) =>
        value.version === before && before > 0
          ? this.copy(id, false, check.changes, version)
          : this.copy(id, true, [...reported.sinceMs], version),
      ),
    );
  }

  private noteOutcome({ devices, hasOverflowed }: Check): void {
    if (hasOverflowed && !this.hasOverflowed)
      this.output.log.warn(
        { devices: this.devices.records.reported.sinceMs.size },
        'further overdue devices are not reported, because their list is full; raise devices.bytesMax',
      );
    this.checkedDevices = devices;
    this.hasOverflowed = hasOverflowed;
  }

  /** A copy has the version 0 until its last batch, so that it is replaced whole after a failure. */
  private async copy(host: number, clears: boolean, all: ReportedChanges, version: number): Promise<void> {
    const batches = batchesOfChanges(all);
    for (const [at, changes] of batches.entries()) {
      const request = {
        clears: clears && at === 0,
        changes,
        version: at === batches.length - 1 ? version : 0,
      };
      if ((await this.service.copy.request(host, request)).kind !== 'ok') return;
    }
  }
}
