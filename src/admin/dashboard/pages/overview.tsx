import type { ComponentChildren, VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import type { ResultOf } from '../../api/calls.js';
import { useLoad } from '../loading.js';
import { linkTo, linkWith } from '../location.js';
import { NO_RESPONSE } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { subscribeCommand } from '../values/first-steps.js';
import { compact, count, percent, plural, size } from '../values/format.js';
import { Chart, RED, TEAL, VIOLET } from '../widgets/chart.js';
import { DeviceCounts } from '../widgets/devices.js';
import { Tabs } from '../widgets/forms.js';
import { HealthPanel } from '../widgets/health.js';
import { Await, Badge, Card, Empty, Heading, Link, Notice } from '../widgets/layout.js';
import { type Column, Table } from '../widgets/table.js';
import { dropsOf } from './bridges.js';
import { useFirstSteps } from './first-steps.js';

type Stats = ResultOf<'GET /api/v1/stats'>;
type Drop = readonly [reason: string, messages: number];

const SPANS = { 900: '15 min', 3600: '1 hour', 21600: '6 hours', 86400: '1 day', 604800: '1 week' };
const HISTORY_REFRESH_MS = 10_000;

/** The counters of drops in words, with the names that events have for them. */
const DROP_LABELS: Readonly<Record<string, string>> = {
  queue_full: 'Full queue (queue_full, displaced)',
  slow_consumer: 'Client reads too slowly (slow_consumer)',
  expired: 'Expired (expired)',
  too_large: 'Too large for the client (too_large)',
  not_authorized: 'Publisher has no permission (not_authorized)',
  read_denied: 'Subscriber has no permission (read_denied)',
  limit: 'Quota or limit (rate_quota, queue_quota, retain_limit, topic_limit, delayed_limit)',
  session_gone: 'Session had ended (session_gone)',
  store_unavailable: 'Store unavailable (store_unavailable)',
  payload_format: 'Payload is not UTF-8 (payload_format)',
  delay_invalid: 'Invalid $delayed topic (delay_invalid)',
  superseded: 'The client has a newer connection (superseded)',
  retain_overtaken: 'Delayed, and a newer message stays retained (retain_overtaken)',
  delay_unsupported: 'Delay needs the upgrade to finish (delay_unsupported)',
  publisher_waiting: 'Sent behind a waiting message (publisher_waiting)',
  link_lost: 'Link to a node lost (link_lost)',
  link_congested: 'Link to a node congested (link_congested)',
};

export function OverviewPage({ params: { seconds = '900' } }: PageProps): VNode {
  const stats = useLoad('GET /api/v1/stats', {});
  const history = useLoad('GET /api/v1/history', { seconds: Number(seconds) }, HISTORY_REFRESH_MS);
  const bridges = useLoad('GET /api/v1/bridges', {}).data?.items ?? [];
  const bridgeDrops = bridges.flatMap(bridge =>
    dropsOf(bridge).map(([reason, messages]): Drop => [`Bridge ${bridge.name}, ${reason}`, messages]),
  );
  const nodes = stats.data?.nodes;
  const steps = useFirstSteps(nodes);
  const about =
    nodes &&
    `${plural(nodes.length, 'node')}, version ${[...new Set(nodes.map(({ version }) => version))].join(' and ')}`;
  return (
    <>
      <Heading title="Overview" about="All tenants together.">
        {steps.button}
        <Tabs label="Period" options={SPANS} current={seconds} linkOf={one => linkWith({ seconds: one })} />
      </Heading>
      <HealthPanel about={about} missing={stats.data?.missing ?? []} />
      <Await loaded={stats}>
        {report => (
          <>
            {steps.card || (report.total.connections === 0 && <FirstClient report={report} />)}
            <DeviceCounts />
            <Tiles total={report.total} bridgeDrops={bridgeDrops} />
            {history.error && history.error.status !== NO_RESPONSE && (
              <Notice tone="bad">{history.error.message}</Notice>
            )}
            <div class="charts">{history.data && <Charts history={history.data} />}</div>
            <div class="columns wide-first">
              <Nodes report={report} />
              <Drops dropped={report.total.dropped} bridgeDrops={bridgeDrops} />
            </div>
          </>
        )}
      </Await>
    </>
  );
}

function FirstClient({ report: { nodes } }: { readonly report: Stats }): VNode {
  const command = subscribeCommand(nodes, location.hostname);
  return (
    <Notice tone="accent">
      No client is connected. Connect one with the <Link to="try">MQTT client</Link> of this page
      {command && (
        <>
          , or run <code>{command}</code>
        </>
      )}
    </Notice>
  );
}

/** A message that nobody subscribes to is not lost, so it is no drop here. */
function nodeDrops(dropped: Stats['total']['dropped']): Drop[] {
  return Object.entries(dropped)
    .filter(([reason]) => reason !== 'no_receiver')
    .map(([reason, messages]) => [DROP_LABELS[reason] ?? reason, messages]);
}

function Tiles({
  total,
  bridgeDrops,
}: Pick<Stats, 'total'> & { readonly bridgeDrops: readonly Drop[] }): VNode {
  const sum = (drops: readonly Drop[]) => drops.reduce((all, [, messages]) => all + messages, 0);
  const byBridges = bridgeDrops.length === 0 ? '' : `, and ${count(sum(bridgeDrops))} by bridges`;
  const clients = (params: Record<string, string>, text: string) => (
    <a href={linkTo('clients', params)}>{text}</a>
  );
  const tiles: (readonly [label: string, value: string, note: ComponentChildren])[] = [
    [
      'Connected clients',
      count(total.connections),
      clients({ connected: 'false' }, `${count(total.offlineSessions)} more offline`),
    ],
    ['Received', `${compact(total.messagesReceivedRate)}/s`, `${size(total.bytesReceivedRate)}/s`],
    ['Sent', `${compact(total.messagesSentRate)}/s`, `${size(total.bytesSentRate)}/s`],
    [
      'Dropped',
      `${compact(total.messagesDroppedRate)}/s`,
      `${count(sum(nodeDrops(total.dropped)))} so far${byBridges}`,
    ],
    ['Queued', count(total.queuedMessages), clients({ view: 'queues' }, 'in stored sessions')],
    ['Retained', count(total.retainedMessages), 'topics'],
    ['Time to acknowledge', ...latencyTexts(total.acknowledgementLatency)],
    ['Time to deliver', ...latencyTexts(total.deliveryLatency)],
  ];
  return (
    <dl class="tiles">
      {tiles.map(([label, value, note]) => (
        <div key={label} class="card">
          <dt>{label}</dt>
          <dd class="value">{value}</dd>
          <dd class="muted">{note}</dd>
        </div>
      ))}
    </dl>
  );
}

/** The figures are the upper bounds of their buckets. */
function latencyTexts(latency: Stats['total']['deliveryLatency']): [value: string, note: string] {
  if (latency === undefined) return ['–', 'no message in the last minute'];
  const bound = (ms: number | null) =>
    ms === null ? '> 8 min' : `≤ ${ms < 1000 ? `${ms} ms` : `${Math.ceil(ms / 100) / 10} s`}`;
  return [bound(latency.medianMs), `median; p99 ${bound(latency.p99Ms)}`];
}

function Charts({ history: { atMs, series } }: { readonly history: ResultOf<'GET /api/v1/history'> }): VNode {
  const charts = [
    {
      label: 'Messages per second',
      format: compact,
      lines: [
        { label: 'Received', values: series.messagesReceivedRate, colour: TEAL },
        { label: 'Sent', values: series.messagesSentRate, colour: VIOLET },
        { label: 'Dropped', values: series.messagesDroppedRate, colour: RED },
      ],
    },
    {
      label: 'Clients',
      format: compact,
      lines: [
        { label: 'Connections', values: series.connections, colour: TEAL },
        { label: 'Subscriptions', values: series.subscriptions, colour: VIOLET },
      ],
    },
    {
      label: 'Bytes per second',
      format: size,
      lines: [
        { label: 'Received', values: series.bytesReceivedRate, colour: TEAL },
        { label: 'Sent', values: series.bytesSentRate, colour: VIOLET },
      ],
    },
  ];
  return (
    <>
      {charts.map(chart => (
        <Card key={chart.label} title={chart.label}>
          <Chart {...chart} atMs={atMs} />
        </Card>
      ))}
    </>
  );
}

function Drops({
  dropped,
  bridgeDrops,
}: Pick<Stats['total'], 'dropped'> & { readonly bridgeDrops: readonly Drop[] }): VNode {
  const queues = (
    <Link to="clients" params={{ view: 'queues' }}>
      Largest queues
    </Link>
  );
  return (
    <Card title="Dropped since the start" aside={queues}>
      <Table
        rows={[...nodeDrops(dropped), ...bridgeDrops].sort(([, one], [, other]) => other - one)}
        keyOf={([reason]) => reason}
        columns={[
          { title: 'Reason', cell: ([reason]) => <span class="prose">{reason}</span> },
          { title: 'Messages', cell: ([, messages]) => count(messages), isNumber: true },
        ]}
        empty={<Empty title="No message was dropped">Drops appear here with their reasons.</Empty>}
      />
      {dropped.no_receiver && (
        <p class="muted">{plural(dropped.no_receiver, 'message')} had no subscriber.</p>
      )}
    </Card>
  );
}

function Nodes({ report: { nodes, missing } }: { readonly report: Stats }): VNode {
  const statistic = (title: string, text: (node: Stats['nodes'][number]) => string): Column<string> => ({
    title,
    isNumber: true,
    cell: name => nodes.filter(node => node.name === name).map(text)[0],
  });
  const states = useSession().health.data?.nodes ?? [];
  const absent = [...missing, ...states.filter(({ state }) => state === 'lost').map(({ name }) => name)];
  const nameCell = (name: string) => {
    const [reason] = states.find(one => one.name === name)?.reasons ?? [];
    return (
      <>
        <strong>{name}</strong> {absent.includes(name) && <Badge tone="bad">no answer</Badge>}
        {reason && <Badge tone="warn">{reason.includes('drained') ? 'drained' : 'not ready'}</Badge>}
      </>
    );
  };
  return (
    <Card title="Nodes" aside={<Link to="cluster">Cluster</Link>}>
      <Table
        rows={[...new Set([...nodes.map(({ name }) => name), ...absent])].sort()}
        keyOf={name => name}
        columns={[
          { title: 'Node', cell: nameCell },
          statistic('Clients', node => count(node.connections)),
          statistic('Received/s', node => compact(node.messagesReceivedRate)),
          statistic('Sent/s', node => compact(node.messagesSentRate)),
          statistic('Busiest thread', node => percent(node.utilization)),
          statistic('Memory', node => size(node.residentBytes)),
          statistic('Up', node => duration(node.uptimeMs)),
        ]}
        empty={null}
      />
    </Card>
  );
}
