/** Adds up the usage of each tenant over all threads and nodes (tenants/exchange.ts), so that they share its quotas. */

import { z } from 'zod';
import { prefixOf } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { type NodeReport, UsageExchange } from '../../../broker/tenants/exchange.js';
import { SHORTAGES } from '../../../common/contract/shortages.js';
import { ExpiryLimits, type OwnExpiryLimit } from '../../../storage/inbox/state/expiry-limits.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { accessFeature } from '../access/feature.js';
import { clientsFeature } from '../clients/feature.js';
import { devicesFeature } from '../devices/feature.js';
import { recordsFeature } from '../records/feature.js';
import { TIMERS } from '../storage/timers.js';
import { EXPIRY_LIMITS, QUEUE_QUOTAS, QUOTA_SHORTAGES, USAGE, USAGE_ELSEWHERE } from './thread.js';

/** The reports that arrive within this time are passed on together. */
const GATHER_MS = 20;
const FULL_LINK_MS = 1_000;

export const nodeReport = z.object({
  rows: z.array(z.tuple([z.string(), z.array(z.number().refine(Number.isInteger))])),
  isFirst: z.boolean(),
  wantsAll: z.boolean(),
  shortages: z
    .array(
      z.object({
        kind: z.enum(SHORTAGES),
        tenant: z.string(),
        amount: z.number(),
        amountMin: z.number(),
      }),
    )
    .readonly()
    .optional(),
});

export const tenantsFeature = feature({
  name: 'tenants',
  start(context) {
    publishExpiryLimits(context);
    publishQueueQuotas(context);
    return new TenantUsage(context);
  },
  routes: async ({ exchange }, context, { use } = context) => [
    ...(await import('./routes.js')).tenantRoutes({
      context,
      timers: TIMERS,
      usage: exchange,
      records: use(recordsFeature).records,
      keys: use(accessFeature).keys,
      clients: use(clientsFeature).clients,
    }),
    (await import('./device-route.js')).deviceTenantRoute(
      use(devicesFeature).service,
      use(clientsFeature).clients,
    ),
  ],
  metrics: async ({ exchange }, { config, use }) =>
    (await import('./metrics.js')).tenantMetrics(
      exchange,
      use(recordsFeature).records,
      config.metrics.tenantsMax,
    ),
});

function publishExpiryLimits({ threads, use }: FeatureContext): void {
  const limits = new ExpiryLimits();
  use(recordsFeature).records.watch(TENANT, (key, record) => {
    const change: OwnExpiryLimit = [
      key.slice(prefixOf(TENANT).length),
      record?.limits.sessionExpirySecondsMax,
    ];
    limits.apply([change]);
    threads.publishToStores(EXPIRY_LIMITS, [change], () => [...limits.byTenant]);
  });
}

function publishQueueQuotas({ threads, use }: FeatureContext): void {
  const quotas = new Map<string, number>();
  use(recordsFeature).records.watch(TENANT, (key, record) => {
    const tenant = key.slice(prefixOf(TENANT).length);
    const bytes = record?.quotas.queuedBytesMax;
    if (bytes === undefined) quotas.delete(tenant);
    else quotas.set(tenant, bytes);
    threads.publishToStores(QUEUE_QUOTAS, [[tenant, bytes]], () => [...quotas]);
  });
}

export class TenantUsage implements Hooks {
  readonly exchange: UsageExchange;
  private gathering: NodeJS.Timeout | undefined;
  private retrying: NodeJS.Timeout | undefined;

  constructor({ nodes, threads }: FeatureContext) {
    const channel = nodes.channel<NodeReport>({
      agent: 'tenants',
      member: 'usage',
      message: nodeReport,
      onMessage: (host, report) => this.changed().fromNode(host, report),
      onJoined: host => this.changed().nodeJoined(host),
      onLeft: host => this.changed().nodeLeft(host),
    });
    this.exchange = new UsageExchange({
      toThread: (name, rows) =>
        threads.send(threads.mqtt.find(one => one.name === name)!, USAGE_ELSEWHERE, rows),
      toNode: (host, report) => channel.tell(host, report),
      toStores: shortages => {
        for (const store of threads.stores) threads.send(store, QUOTA_SHORTAGES, shortages);
      },
    });
    threads.onReport(USAGE, (report, { name, role }) =>
      this.changed().fromThread(name, report, role === 'mqtt'),
    );
  }

  /** Returns the exchange for a change, and passes that change on shortly. */
  private changed(): UsageExchange {
    this.gathering ??= setTimeout(() => {
      this.gathering = undefined;
      clearTimeout(this.retrying);
      if (!this.exchange.flush()) this.retrying = setTimeout(() => this.changed(), FULL_LINK_MS).unref();
    }, GATHER_MS).unref();
    return this.exchange;
  }

  close(): void {
    clearTimeout(this.gathering);
    clearTimeout(this.retrying);
  }
}
