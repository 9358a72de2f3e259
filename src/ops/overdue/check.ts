/** Compares all devices that have a rule with those that were reported, and sends an event for each difference. */
import { createHash } from 'node:crypto';
import type { Log } from '../../base/env.js';
import { clientOfKey, type Summary } from '../../clients/device-record.js';
import type { ClientEvent } from '../../contract/events.js';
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

  /** A scan reads its sources at different times, so a lookup confirms each change. */
  async run(mayGoOn: () => boolean): Promise<void> {
    const keys = await this.findCandidates();
    for (let at = 0; at < keys.length; at += LOOKED_UP_MAX) {
      const batch = keys.slice(at, at + LOOKED_UP_MAX);
      const found = await this.survey.lookUp(batch);
      if (!mayGoOn()) return;
      this.output.report(batch.flatMap((key, index) => this.apply(key, found[index]) ?? []));
    }
  }

  private async findCandidates(): Promise<string[]> {
    const { survey } = this;
    const keys: string[] = [];
    const unseen = new Set(this.reported.sinceMs.keys());
    const { keyPrefixes } = survey.expectations.rules;
    for (const prefix of keyPrefixes.length > SCANS_MAX ? [''] : keyPrefixes)
      await survey.scan(prefix, (key, summary) => {
        this.devices++;
        unseen.delete(key);
        if (this.changeOf(key, summary) !== undefined) keys.push(key);
      });
    for (const key of unseen) if (this.changeOf(key, undefined) !== undefined) keys.push(key);
    return keys;
  }

  private changeOf(key: string, summary: Summary | undefined): Change | undefined {
    const { survey, reported } = this;
    const sinceMs = reported.sinceMs.get(key);
    const status = summary && survey.expectations.of(key, summary, true)?.status;
    if (sinceMs === undefined) {
      if (status !== 'overdue') return undefined;
      this.hasOverflowed ||= reported.isFull;
      return reported.isFull ? undefined : 'overdue';
    }
    if (survey.expectations.rules.of(key)?.periodSeconds === undefined) return 'released';
    if (status === 'on-time' && summary!.publishedAtMs > sinceMs) return 'returned';
    if (!survey.isComplete) return undefined;
    // A crash may have lost the record, and the device's return must still be reported.
    if (summary === undefined) return sinceMs < this.recordedSinceMs ? 'released' : undefined;
    return status === 'on-time' && silentSinceMs(summary) <= sinceMs ? 'released' : undefined;
  }

  private apply(key: string, known: KnownDevice | undefined): ClientEvent | undefined {
    const { reported, survey } = this;
    const change = this.changeOf(key, known?.summary);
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
    const { state, expected, lastPublishAtMs, connections } = describeDevice(known, expectations, true);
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
