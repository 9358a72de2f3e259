import type { VNode } from 'preact';
import type { AlarmsReport, HistoryReport, StatsReport } from '../../ops/monitor/reports.js';
import { compact, count, duration, plural, size } from '../format.js';
import { useLoad } from '../loading.js';
import { linkTo } from '../location.js';
import type { PageProps } from '../session.js';
import { Chart } from '../widgets/chart.js';
import { Tabs } from '../widgets/forms.js';
import { Await, Badge, Card, Empty, Heading, Notice, When } from '../widgets/layout.js';
import { Table } from '../widgets/table.js';

const SPANS = { 900: '15 min', 3600: '1 hour', 21600: '6 hours', 86400: '1 day' };
const HISTORY_REFRESH_MS = 10_000;
const [TEAL, VIOLET, RED] = ['#15a0b5', '#8b6cf0', '#e5534b'];

export function OverviewPage({ params }: PageProps): VNode {
  const { seconds = '900', tenant } = params;
  const stats = useLoad<StatsReport>('/api/v1/stats');
  const alarms = useLoad<AlarmsReport>('/api/v1/alarms');
  const history = useLoad<HistoryReport>(`/api/v1/history?seconds=${Number(seconds)}`, HISTORY_REFRESH_MS);
  const self = stats.data?.nodes.find(({ isSelf }) => isSelf);
  const about =
    self && `${plural(stats.data!.nodes.length, 'node')} · version ${self.version} · all tenants together`;
  return (
    <>
      <Heading title="Overview" about={about}>
        {alarms.data?.items.length === 0 && <Badge tone="good">No alarms</Badge>}
        <Tabs
          label="Period"
          options={SPANS}
          current={seconds}
          linkOf={one => linkTo('', { seconds: one, tenant })}
        />
      </Heading>
      {alarms.data?.items.map(({ name, node, what, remedy, sinceMs }) => (
        <Notice key={`${node} ${name} ${what}`} tone="bad">
          <strong>
            Alarm on {node}, raised <When atMs={sinceMs} />.
          </strong>{' '}
          {what} {remedy}
        </Notice>
      ))}
      <Await loaded={stats}>{report => <Tiles report={report} />}</Await>
      <div class="columns">
        {history.data && <Charts history={history.data} />}
        {stats.data && <Drops dropped={stats.data.total.dropped} />}
      </div>
      {stats.data && <Nodes nodes={stats.data.nodes} />}
    </>
  );
}

function Tiles({ report: { total, nodes } }: { readonly report: StatsReport }): VNode {
  const port = nodes.find(({ isSelf }) => isSelf)?.listeners.find(({ kind }) => kind === 'tcp')?.port;
  const tiles = [
    ['Connections', count(total.connections), `${plural(total.offlineSessions, 'session')} offline`],
    ['Subscriptions', count(total.subscriptions), `${count(total.retainedMessages)} retained`],
    ['Received', `${compact(total.messagesReceivedRate)}/s`, `${size(total.bytesReceivedRate)}/s`],
    ['Sent', `${compact(total.messagesSentRate)}/s`, `${size(total.bytesSentRate)}/s`],
    ['Dropped', `${compact(total.messagesDroppedRate)}/s`, `${count(total.queuedMessages)} queued`],
  ];
  return (
    <>
      {total.connections === 0 && (
        <Notice tone="accent">
          No client is connected. Connect one with the <a href={linkTo('try')}>MQTT client</a> of this page
          {port && (
            <>
              , or run <code>{`mosquitto_sub -h ${location.hostname} -p ${port} -t 'demo/#' -v`}</code>
            </>
          )}
        </Notice>
      )}
      <dl class="tiles">
        {tiles.map(([label, value, note]) => (
          <div key={label} class="card">
            <dt>{label}</dt>
            <dd class="value">{value}</dd>
            <dd class="muted">{note}</dd>
          </div>
        ))}
      </dl>
    </>
  );
}

function Charts({ history: { atMs, series } }: { readonly history: HistoryReport }): VNode {
  const charts = [
    {
      label: 'Messages a second',
      format: compact,
      lines: [
        { label: 'Received', values: series.messagesReceivedRate, colour: TEAL },
        { label: 'Sent', values: series.messagesSentRate, colour: VIOLET },
        { label: 'Dropped', values: series.messagesDroppedRate, colour: RED },
      ],
    },
    {
      label: 'Connections and subscriptions',
      format: compact,
      lines: [
        { label: 'Connections', values: series.connections, colour: TEAL },
        { label: 'Subscriptions', values: series.subscriptions, colour: VIOLET },
      ],
    },
    {
      label: 'Bytes a second',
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

function Drops({ dropped }: Pick<StatsReport['total'], 'dropped'>): VNode {
  return (
    <Card
      title="Dropped messages since the start"
      aside={<a href={linkTo('clients', { view: 'queues' })}>Largest queues</a>}
    >
      <Table
        rows={Object.entries(dropped).sort(([, one], [, other]) => other - one)}
        keyOf={([reason]) => reason}
        columns={[
          { title: 'Reason', cell: ([reason]) => reason.replaceAll('_', ' ') },
          { title: 'Messages', cell: ([, messages]) => count(messages), isNumber: true },
        ]}
        empty={<Empty title="No message was dropped">Drops appear here with their reasons.</Empty>}
      />
    </Card>
  );
}

function Nodes({ nodes }: Pick<StatsReport, 'nodes'>): VNode {
  return (
    <Card title="Nodes" aside={<a href={linkTo('cluster')}>Cluster</a>}>
      <Table
        rows={nodes}
        keyOf={({ name }) => name}
        columns={[
          { title: 'Node', cell: ({ name }) => <strong>{name}</strong> },
          { title: 'Connections', cell: node => count(node.connections), isNumber: true },
          {
            title: 'Received/s',
            cell: node => compact(node.messagesReceivedRate),
            isNumber: true,
            isOptional: true,
          },
          { title: 'Sent/s', cell: node => compact(node.messagesSentRate), isNumber: true, isOptional: true },
          {
            title: 'Busiest thread',
            cell: node => `${Math.round(node.utilization * 100)} %`,
            isNumber: true,
          },
          { title: 'Memory', cell: node => size(node.residentBytes), isNumber: true, isOptional: true },
          { title: 'Up', cell: node => duration(node.uptimeMs), isNumber: true, isOptional: true },
        ]}
        empty={null}
      />
    </Card>
  );
}
