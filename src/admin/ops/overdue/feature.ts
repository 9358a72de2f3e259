/**
 * Keeps the rules that say when a device is overdue, and notifies operators by events and a gauge. ops/devices makes the
 * decision, and lists the devices. Without a rule that has a period, this feature does nothing in the background.
 *
 * | file | contents |
 * | --- | --- |
 * | record.ts, routes.ts, metrics.ts | the stored rules, their routes and their gauge |
 * | watch.ts | the choice of the node that checks, and the copies of its results |
 * | check.ts | one check of all devices, and its events |
 */

import type { Records } from '../../../broker/records/records.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { type Devices, devicesFeature } from '../devices/feature.js';
import { type Rule, Rules } from '../devices/rules.js';
import { eventsFeature } from '../events/feature.js';
import { recordsFeature } from '../records/feature.js';
import { OVERDUE_RULE } from './record.js';
import { Watch } from './watch.js';

export interface DeclaredRule extends Rule {
  readonly source: 'file' | 'api';
}

export const overdueFeature = feature({
  name: 'overdue',
  start: context => new OverdueRules(context),
  routes: async rules => (await import('./routes.js')).overdueRoutes(rules),
  metrics: async rules => (await import('./metrics.js')).overdueMetrics(rules),
});

export class OverdueRules implements Hooks {
  readonly records: Records;
  /** The stored rules, by the keys of their records. */
  private readonly stored = new Map<string, DeclaredRule>();
  private readonly context: FeatureContext;
  readonly devices: Devices;
  private readonly watch: Watch;
  private rules = new Rules<DeclaredRule>([]);
  private isOpen = false;

  constructor(context: FeatureContext) {
    const { nodes, time, env, use } = context;
    this.context = context;
    this.records = use(recordsFeature).records;
    this.devices = use(devicesFeature);
    const { report } = use(eventsFeature);
    const dateOf = (atMs: number) => Math.floor(time.dates.dateOf(atMs));
    this.watch = new Watch(nodes, this.devices, { node: nodes.self.name, log: env.log, dateOf, report });
    this.records.watch(OVERDUE_RULE, (key, rule) => {
      if (rule === undefined) this.stored.delete(key);
      else this.stored.set(key, { ...rule, source: 'api' });
      if (this.isOpen) this.reload();
    });
  }

  /** Returns each rule with the number of its reported devices. */
  counts(): Map<DeclaredRule, number> {
    const counts = new Map(this.rules.all.map(rule => [rule, 0]));
    for (const key of this.devices.records.reported.sinceMs.keys()) {
      const rule = this.rules.of(key);
      if (rule?.periodSeconds !== undefined) counts.set(rule, counts.get(rule)! + 1);
    }
    return counts;
  }

  isInFile(tenant: string, prefix: string): boolean {
    return this.context.config.devices.rules.some(rule => rule.tenant === tenant && rule.prefix === prefix);
  }

  open(): void {
    this.isOpen = true;
    this.reload();
  }

  /** A rule of the file hides a stored one. */
  reload(): void {
    const { context, devices, watch } = this;
    const inFile = context.config.devices.rules.map((rule): DeclaredRule => ({ ...rule, source: 'file' }));
    devices.rules = this.rules = new Rules([...this.stored.values(), ...inFile]);
    if (!this.isOpen) return;
    const isWatched = this.rules.keyPrefixes.length > 0;
    watch.setCandidate(isWatched && context.threads.mqtt.length > 0);
    devices.setWatch(isWatched ? () => watch.tick() : undefined);
  }

  stop(): void {
    this.isOpen = false;
    this.watch.setCandidate(false);
  }

  close(): void {
    this.stop();
  }
}
