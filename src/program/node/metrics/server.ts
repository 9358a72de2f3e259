import type { IncomingMessage, ServerResponse } from 'node:http';
import { collectDefaultMetrics, type Metric, Registry } from 'prom-client';
import { type HttpListener, openHttp, type Respond, sendBody } from '../../../admin/api/io/http.js';
import type { NodeStatus } from '../../../admin/control/control.js';
import {
  type CollectedMetric,
  collected,
  collectFamilies,
  type ThreadCounters,
} from '../../../admin/control/metrics.js';
import { packageVersion } from '../../../common/base/io/version.js';

export interface MetricsServerOptions {
  readonly host: string;
  /** 0 takes any free port. */
  readonly port: number;
  /** Returns the current threads. It is called at each scrape, because threads start and stop. */
  threads(): readonly ThreadCounters[];
  /** With `isStrict`, a node that cannot serve stored sessions, or has no room for new clients, is not ready. */
  status(isStrict: boolean): NodeStatus;
  /** Further metric families that are not in any thread's counter block. */
  readonly more?: readonly CollectedMetric[];
}

/** Reports the release, so that a dashboard can tell nodes of different releases apart. */
export function releaseMetric(): CollectedMetric {
  const help = 'Always 1, with the release of ShoalMQ as a label.';
  return collected('gauge', 'shoalmq_build_info', help, ['version'], () => [
    [{ version: packageVersion() }, 1],
  ]);
}

const PROCESS_LOOP_PRECISION_MS = 100;

/**
 * Serves `/metrics`, `/healthz` and `/readyz` over HTTP, GET and HEAD only. Scrapes that come at the same time
 * share one rendering.
 *
 * @throws ShoalError SHOAL_LISTEN_IN_USE or SHOAL_LISTEN_FAILED.
 */
export async function openMetricsServer(options: MetricsServerOptions): Promise<HttpListener> {
  const registry = new Registry();
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: PROCESS_LOOP_PRECISION_MS });
  untypeMisnamedGauges(registry);
  const families = [releaseMetric(), ...collectFamilies(options.threads), ...(options.more ?? [])];
  for (const family of families) {
    // prom-client's histogram cannot take ready bucket counts, and a registry needs only the CollectedMetric interface.
    registry.registerMetric(family as unknown as Metric<string>);
  }
  let rendering: Promise<string> | undefined;
  const render = () => {
    rendering ??= registry.metrics().finally(() => {
      rendering = undefined;
    });
    return rendering;
  };

  const { host, port } = options;
  const serve: Respond = (request, response) =>
    respond(request, response, options, render, registry.contentType);
  return openHttp('metrics', host, port, serve, { skipsProxyHeader: true });
}

/**
 * prom-client names three gauges of Node.js `*_total`, which Prometheus reserves for counters. Dashboards use these
 * names, so they stay, and are declared without a type.
 */
function untypeMisnamedGauges(registry: Registry): void {
  for (const metric of registry.getMetricsAsArray())
    if (String(metric.type) === 'gauge' && metric.name.endsWith('_total'))
      Object.assign(metric, { type: 'untyped' });
}

async function respond(
  request: IncomingMessage,
  response: ServerResponse,
  { status }: MetricsServerOptions,
  render: () => Promise<string>,
  contentType: string,
): Promise<void> {
  if (request.method !== 'GET' && request.method !== 'HEAD') {
    response.setHeader('Allow', 'GET, HEAD');
    sendBody(request, response, 405, 'text/plain', 'only GET and HEAD are served\n');
    return;
  }
  const [path, query] = (request.url ?? '').split('?', 2);
  if (path === '/metrics') {
    sendBody(request, response, 200, contentType, await render());
  } else if (path === '/healthz' || path === '/readyz') {
    const { healthy, ready, reasons } = status(new URLSearchParams(query).get('strict') === '1');
    const isGood = path === '/healthz' ? healthy : healthy && ready;
    const body = JSON.stringify({ status: isGood ? 'ok' : 'unavailable', reasons });
    sendBody(request, response, isGood ? 200 : 503, 'application/json', `${body}\n`);
  } else {
    sendBody(request, response, 404, 'text/plain', 'there are /metrics, /healthz and /readyz\n');
  }
}
