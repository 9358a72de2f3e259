import type { VNode } from 'preact';
import { duration } from '../../base/duration.js';
import { type DeviceView, SILENT_SECONDS_DEFAULT } from '../../clients/device-views.js';
import type { Device } from '../../clients/devices.js';
import { useLoad } from '../loading.js';
import { count, percent } from '../values/format.js';
import { Badge, Link, type Tone } from './layout.js';
import { StaleRetainedLink } from './stale-retained.js';

/** A ranking reads all devices, so it is repeated less often than other requests. */
export const RANKING_REFRESH_MS = 30_000;

const STATES: Readonly<Record<Device['state'], readonly [Tone, string]>> = {
  connected: ['good', 'connected'],
  lost: ['bad', 'lost'],
  'sent-away': ['warn', 'sent away'],
  disconnected: ['plain', 'disconnected'],
  unknown: ['warn', 'unknown'],
};

export function DeviceState({ device }: { readonly device: Device }): VNode {
  const [tone, text] = STATES[device.state];
  return <Badge tone={tone}>{text}</Badge>;
}

/** Returns a part of a total that was read a moment earlier. */
export function shareText(part: number, total: number): string {
  return percent(Math.min(1, part / total));
}

/** Renders the Overview's line of counts for all tenants. Each is a link to its list. */
export function DeviceCounts(): VNode {
  const { data, error } = useLoad(
    'GET /api/v1/devices',
    { view: 'messages-in', limit: 1 },
    RANKING_REFRESH_MS,
  );
  const link = (view: DeviceView, text: string) => (
    <Link to="clients" params={{ view, tenant: undefined }}>
      {text}
    </Link>
  );
  const loudest = data?.items[0]?.traffic.messagesIn;
  const gone = data?.missing.length === 0 ? 'gone' : 'possibly gone';
  return (
    <nav class="card row counts" aria-label="Devices">
      <strong>Devices</strong>
      {data === undefined || error ? (
        <span class="muted">{error ? 'The counts are not available.' : 'Counting…'}</span>
      ) : (
        <>
          {link('gone', `${count(data.counts.lost)} ${gone} without a DISCONNECT`)}
          {link(
            'silent',
            `${count(data.counts.silent)} silent for ${duration(SILENT_SECONDS_DEFAULT * 1000)}`,
          )}
          {link('reconnecting', `${count(data.counts.reconnecting)} reconnecting`)}
          {link(
            'messages-in',
            loudest
              ? `the loudest sends ${shareText(loudest, data.traffic.messagesIn)}`
              : 'no recent messages',
          )}
        </>
      )}
      <StaleRetainedLink />
      {data?.warnings && <Badge tone="warn">incomplete</Badge>}
    </nav>
  );
}
