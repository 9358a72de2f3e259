/** Compares all devices that have a rule with those that were reported, and sends an event for each difference. */
import { createHash } from 'node:crypto';
import type { Log } from '../../../common/base/env.js';
import { clientOfKey, type Summary } from '../../../common/clients/device-record.js';
import type { ClientEvent } from '../../../common/contract/events.js';
import type { FoldedDevice } from '../devices/changing-ids.js';
import { silentSinceMs } from '../devices/expectations.js';
import { describeDevice, type KnownDevice } from '../devices/ranking.js';
import type { ReportedChanges, ReportedDevices } from '../devices/reported.js';
import { LOOKED_UP_MAX, type Survey } from '../devices/survey.js';

/** Each scan takes a request to every thread of every node, so more prefixes than this are read in one scan of everything. */
const SCANS_MAX = 8;

export interface EventOutput {
  readonly node: string;
  readonly log: Log;
  dateOf(atMs: number): number;
  report(events: readonly ClientEvent[]): void;
}

/** A device is `released` without an event if its rule is gone or allows more now, or if its record has expired. */
type Change = 'overdue' | 'returned' | 'released';

/** A key whose state may have changed. `folded` is set if it is one of the changing ids of a device. */
interface Candidate {
  readonly key: string;
  readonly folded?: FoldedDevice;
  /** True if the device is reported as overdue under another of its ids. */
  readonly isSuperseded?: boolean;
}

export class Check {
  /** The changes that the check has made to the reported devices. */
  readonly changes: ReportedChanges[number][] = [];
  /** The number of devices that it has read. */
  devices = 0;
  /** True if an overdue device was not reported for lack of memory. */
  hasOverflowed = false;
  private readonly survey: Survey;
  private readonly reported: ReportedDevices;
  private readonly output: EventOutput;
  private readonly recordedSinceMs: number;

  constructor(survey: Survey, reported: ReportedDevices, output: EventOutput) {
    this.survey = survey;
    this.reported = reported;
    this.output = output;
    this.recordedSinceMs = survey.coverage().recordedSinceMs;
  }

  /** A scan reads its sources at different times, so a lookup confirms each change. For changing ids, a second scan does. */
  async run(mayGoOn: () => boolean): Promise<void> {
    let candidates = await this.findCandidates();
    if (candidates.some(({ folded }) => folded !== undefined)) {
      const first = new Set(candidates.map(({ key }) => key));
      candidates = (await this.findCandidates()).filter(({ key }) => first.has(key));
    }
    for (let at = 0; at < candidates.length; at += LOOKED_UP_MAX) {
      const batch = candidates.slice(at, at + LOOKED_UP_MAX);
      const found = await this.survey.lookUp(batch.map(({ key }) => key));
      if (!mayGoOn()) return;
      this.output.report(batch.flatMap((candidate, index) => this.apply(candidate, found[index]) ?? []));
    }
  }

  private async findCandidates(): Promise<Candidate[]> {
    const { survey } = this;
    const candidates: Candidate[] = [];
    const unseen = new Set(this.reported.sinceMs.keys());
    const reportedIds = new Map<FoldedDevice, string[]>();
    const consider = (candidate: Candidate, summary: Summary | undefined) => {
      if (this.changeOf(candidate, summary) !== undefined) candidates.push(candidate);
    };
    const { keyPrefixes } = survey.expectations.rules;
    this.devices = 0;
    for (const prefix of keyPrefixes.length > SCANS_MAX ? [''] : keyPrefixes)
      await survey.scan(prefix, {
        changingId: (key, _, folded) => {
          if (unseen.delete(key)) reportedIds.getOrInsert(folded, []).push(key);
        },
        device: (key, summary, folded) => {
          this.devices += folded?.ids ?? 1;
          unseen.delete(key);
          if (folded === undefined) consider({ key }, summary);
          else for (const one of this.idsToJudge(folded, reportedIds.get(folded))) consider(one, summary);
        },
      });
    for (const key of unseen) consider({ key }, undefined);
    return candidates;
  }

  /**
   * A device with changing ids is reported under its latest id, and returns under the same one. Several of its ids may have
   * been reported before their chain was long enough.
   */
  private idsToJudge(folded: FoldedDevice, reportedIds: readonly string[] = []): Candidate[] {
    const sinceMs = silentSinceMs(folded.summary);
    const standing = reportedIds.find(key => this.reported.sinceMs.get(key)! >= sinceMs) ?? folded.key;
    return [...new Set([...reportedIds, standing])].map(key => ({
      key,
      folded,
      isSuperseded: key !== standing,
    }));
  }

  private changeOf({ key, isSuperseded }: Candidate, summary: Summary | undefined): Change | undefined {
    const { survey, reported } = this;
    const sinceMs = reported.sinceMs.get(key);
    if (survey.expectations.rules.of(key)?.periodSeconds === undefined)
      return sinceMs === undefined ? undefined : 'released';
    const status = summary && survey.expectations.of(key, summary)?.status;
    if (sinceMs === undefined) {
      if (status !== 'overdue') return undefined;
      this.hasOverflowed ||= reported.isFull;
      return reported.isFull ? undefined : 'overdue';
    }
    if ((status === 'on-time' || isSuperseded) && summary!.publishedAtMs > sinceMs) return 'returned';
    if (isSuperseded) return 'released';
    if (!survey.isComplete) return undefined;
    // A crash may have lost the record, and the device's return must still be reported.
    if (summary === undefined) return sinceMs < this.recordedSinceMs ? 'released' : undefined;
    return status === 'on-time' && silentSinceMs(summary) <= sinceMs ? 'released' : undefined;
  }

  private apply(candidate: Candidate, found: KnownDevice | undefined): ClientEvent | undefined {
    const { reported, survey } = this;
    const { key, folded } = candidate;
    const known = found && folded ? { ...found, summary: folded.summary } : found;
    if (folded !== undefined && known === undefined) return undefined;
    const change = this.changeOf(candidate, known?.summary);
    if (change === undefined) return undefined;
    const sinceMs = reported.sinceMs.get(key) ?? silentSinceMs(known!.summary);
    const entry = [key, change === 'overdue' ? sinceMs : null] as const;
    reported.apply([entry], Math.max(reported.version + 1, survey.expectations.nowMs));
    this.changes.push(entry);
    return change === 'released' ? undefined : this.eventOf(change, known!, sinceMs);
  }

  /** Any node derives the same id for one absence of a device, so that a receiver recognises a repeated event. */
  private eventOf(event: 'overdue' | 'returned', known: KnownDevice, sinceMs: number): ClientEvent {
    const { expectations } = this.survey;
    const { node, dateOf } = this.output;
    const { state, expected, lastPublishAtMs, connections } = describeDevice(known, expectations);
    const { tenant, clientId } = clientOfKey(known.key);
    return {
      id: createHash('sha256').update(`${event} ${sinceMs} ${known.key}`).digest('hex').slice(0, 24),
      event,
      node,
      tenant,
      clientid: clientId,
      ts: dateOf(expectations.nowMs),
      username: connections[0]!.user,
      ipaddress: connections[0]!.address,
      state,
      prefix: expected!.prefix,
      period_seconds: expected!.periodSeconds,
      silent_since: dateOf(sinceMs),
      last_publish_at: lastPublishAtMs && dateOf(lastPublishAtMs),
    };
  }
}
