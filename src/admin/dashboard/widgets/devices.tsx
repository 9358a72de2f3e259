import type { ComponentChildren, VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { amountText } from '../../../common/base/units.js';
import {
  type DeviceView,
  foldingText,
  replacedText,
  SILENT_SECONDS_DEFAULT,
} from '../../../common/clients/device-views.js';
import type { Device, Expectation } from '../../../common/clients/devices.js';
import { reloadPage, useLoad } from '../loading.js';
import { linkTo } from '../location.js';
import { count, percent, plural } from '../values/format.js';
import { Badge, ClientLink, ReadAt, type Tone } from './layout.js';
import { StaleRetainedLink } from './stale-retained.js';

/** A ranking reads all devices, so it is repeated less often than other requests. */
export const RANKING_REFRESH_MS = 30_000;
const NAMED_MAX = 5;

const STATES: Readonly<Record<Device['state'], readonly [Tone, string]>> = {
  connected: ['good', 'connected'],
  lost: ['bad', 'lost'],
  'sent-away': ['warn', 'sent away'],
  disconnected: ['plain', 'disconnected'],
  unknown: ['warn', 'unknown'],
};

export const STATUSES: Readonly<Record<Expectation['status'] | 'replaced', readonly [Tone, string]>> = {
  'on-time': ['good', 'on time'],
  overdue: ['bad', 'overdue'],
  grace: ['warn', 'grace period'],
  unknown: ['warn', 'possibly overdue'],
  folded: ['plain', 'latest id reports'],
  replaced: ['plain', 'may be replaced'],
};

/** An id that may have been replaced says nothing about its device, although it is not late yet. */
export function statusOf({ status }: Expectation, { possiblyReplacedBy }: Device): keyof typeof STATUSES {
  return status === 'on-time' && possiblyReplacedBy ? 'replaced' : status;
}

export function isOverdue({ expected }: Device): boolean {
  return expected?.status === 'overdue';
}

/** Renders the state of a device's connection. A lost sleeper that is on time is not red, nor a hung device green. */
export function DeviceState({ device }: { readonly device: Device }): VNode {
  const [tone, text] = STATES[device.state];
  const misleads =
    tone === 'bad'
      ? /on-time|folded/.test(device.expected?.status ?? '')
      : tone === 'good' && isOverdue(device);
  return <Badge tone={misleads ? 'plain' : tone}>{text}</Badge>;
}

/** Renders whether a device publishes as often as expected, unless nothing is expected of it. */
export function OverdueStatus({ device }: { readonly device: Device }): VNode | null {
  if (device.expected === undefined) return null;
  const [tone, text] = STATUSES[statusOf(device.expected, device)];
  return <Badge tone={tone}>{text}</Badge>;
}

export function keyOfDevice({ tenant, clientId }: Device): string {
  return `${tenant}\0${clientId}`;
}

/** Returns the period of a rule exactly, and that of an estimate rounded. */
export function periodText({ source, periodSeconds }: Expectation): string {
  return source === 'rule' ? amountText(periodSeconds, 'seconds') : duration(periodSeconds * 1000);
}

export function foldedText({ ids }: NonNullable<Device['folded']>): string {
  return plural(ids, 'changing id');
}

export function graceText(devices: number): string {
  return `${plural(devices, 'late device')} may still return after the broker's downtime`;
}

/** Returns a part of a total that was read a moment earlier. */
export function shareText(part: number, total: number): string {
  return part < total / 100 ? 'under 1 %' : percent(Math.min(1, part / total));
}

/** Renders the Overview's counts for all tenants, led by the overdue devices. Each is a link to its list. */
export function DeviceCounts(): VNode {
  const loaded = useLoad(
    'GET /api/v1/devices',
    { view: 'messages-in', limit: 1, fold: true },
    RANKING_REFRESH_MS,
  );
  const { data, error } = loaded;
  if (data === undefined || error)
    return (
      <nav class="card" aria-label="Devices">
        <span class="muted">{error ? 'The counts of devices are not available.' : 'Counting devices…'}</span>
      </nav>
    );
  const { counts, items, traffic, missing, warnings } = data;
  const counted = (view: DeviceView, devices: number, text: string) => (
    <ViewLink view={view} class={devices > 0 ? undefined : 'muted'}>
      {count(devices)} {text}
    </ViewLink>
  );
  const loudest = items[0]?.traffic.messagesIn;
  const doubtsIds = counts.overduePossiblyReplaced > 0;
  return (
    <nav
      class={
        counts.overdue > 0
          ? `card notice ${doubtsIds && counts.overduePossiblyReplaced === counts.overdue ? 'warn' : 'bad'}`
          : 'card'
      }
      aria-label="Devices"
    >
      <div class="row counts">
        <ViewLink view="overdue" class="lead">
          {plural(counts.overdue, doubtsIds ? 'client id' : 'device')} overdue
        </ViewLink>
        {counts.overdue > 0 && <MostOverdue total={counts.overdue} />}
        {counts.possiblyOverdue > 0 && counted('overdue', counts.possiblyOverdue, 'possibly overdue')}
        {counts.inGrace > 0 && <ViewLink view="grace">{graceText(counts.inGrace)}</ViewLink>}
        {warnings && (
          <ViewLink view="overdue">
            <Badge tone="warn">incomplete</Badge> Why?
          </ViewLink>
        )}
      </div>
      <div class="row counts">
        {counted('gone', counts.lost, `${missing.length === 0 ? '' : 'possibly '}gone without a DISCONNECT`)}
        {counted('silent', counts.silent, `silent for ${duration(SILENT_SECONDS_DEFAULT * 1000)}`)}
        {counted('reconnecting', counts.reconnecting, 'reconnecting')}
        <ViewLink view="messages-in">
          {loudest ? `the loudest sends ${shareText(loudest, traffic.messagesIn)}` : 'no recent messages'}
        </ViewLink>
        <StaleRetainedLink />
        <ReadAt loaded={{ ...loaded, reload: reloadPage }} />
      </div>
      {counts.possiblyReplaced + counts.changingIds > 0 && (
        <div class="row counts">
          {counts.possiblyReplaced > 0 && (
            <ViewLink view="gone">{replacedText(counts.possiblyReplaced)}</ViewLink>
          )}
          {counts.changingIds > 0 && (
            <ViewLink view="changing-ids">{foldingText(counts.changingIds)}</ViewLink>
          )}
        </div>
      )}
    </nav>
  );
}

function ViewLink(props: {
  readonly view: DeviceView;
  readonly class?: string | undefined;
  readonly children: ComponentChildren;
}): VNode {
  return (
    <a class={props.class} href={linkTo('clients', { view: props.view })}>
      {props.children}
    </a>
  );
}

/** Names the first overdue devices. That takes a second ranking, so it is rendered only if there are any. */
function MostOverdue({ total }: { readonly total: number }): VNode | null {
  const { data } = useLoad(
    'GET /api/v1/devices',
    { view: 'overdue', limit: Math.min(total, NAMED_MAX), fold: true },
    RANKING_REFRESH_MS,
  );
  const named = data?.items.filter(isOverdue) ?? [];
  if (named.length === 0) return null;
  return (
    <span>
      {named.map((one, at) => [at > 0 && ', ', <ClientLink key={keyOfDevice(one)} {...one} />])}
      {total > named.length && ` and ${count(total - named.length)} more`}
    </span>
  );
}
