import type { Log } from '../../common/base/env.js';
import { type Caller, isChange, type Route } from '../control/route.js';

export interface AuditedRequest {
  readonly url: string;
  readonly body: unknown;
  readonly address: string;
  readonly caller: Caller;
}

/** The log never has the fields of a body whose names match, because they may hold secrets or users' data. */
const HIDDEN = /payload|secret|password|token|hash|code|value|piece|data/i;
const DEPTH_MAX = 3;
const SUMMARY_LENGTH_MAX = 4_096;
const FIELDS_MAX = 16;
const TEXT_LENGTH_MAX = 256;

/** Logs an attempt to change something, whatever its outcome, and any request that its caller may not make. */
export function audit(log: Log, route: Route, request: AuditedRequest, status: number): void {
  if (!isChange(route) && status !== 401 && status !== 403) return;
  const { url, body, address, caller } = request;
  const { name, role, tenant, person } = caller;
  const what = {
    method: route.method,
    url: url.slice(0, TEXT_LENGTH_MAX * 4),
    body: route.hasSecretBody ? undefined : boundedSummaryOf(body),
    status,
  };
  log.info(
    { audit: true, caller: name, ...person, role, tenant, address, ...what },
    `audit: ${route.summary}`,
  );
}

/** Returns the deepest summary that is short enough for a log line. */
function boundedSummaryOf(body: unknown): unknown {
  for (let depth = DEPTH_MAX; ; depth--) {
    const summary = summaryOf(body, depth);
    if (depth === 1 || (JSON.stringify(summary) ?? '').length <= SUMMARY_LENGTH_MAX) return summary;
  }
}

/** Returns a shortened copy of a JSON value, down to `depth` levels of objects. */
function summaryOf(value: unknown, depth: number): unknown {
  if (typeof value === 'string') return value.slice(0, TEXT_LENGTH_MAX);
  if (typeof value !== 'object' || value === null) return value;
  if (depth === 0) return '…';
  if (Array.isArray(value)) return value.slice(0, FIELDS_MAX).map(item => summaryOf(item, depth - 1));
  const shown: Record<string, unknown> = {};
  let left = FIELDS_MAX;
  for (const name in value) {
    if (HIDDEN.test(name) || name.length > TEXT_LENGTH_MAX || name === '__proto__') continue;
    shown[name] = summaryOf((value as typeof shown)[name], depth - 1);
    if (--left === 0) break;
  }
  return shown;
}
