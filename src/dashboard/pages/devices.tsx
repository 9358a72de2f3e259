import type { ComponentChildren, VNode } from 'preact';
import {
  type DeviceView,
  isTrafficView,
  noDeviceText,
  sharingText,
  TRAFFIC_VIEWS,
  type TrafficView,
} from '../../clients/device-views.js';
import type { Device, DeviceRanking } from '../../clients/devices.js';
import { useLoad } from '../loading.js';
import { goTo, linkTo } from '../location.js';
import { type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import { count, size, visible } from '../values/format.js';
import { DeviceState, RANKING_REFRESH_MS, shareText } from '../widgets/devices.js';
import { Form, Input, Tabs, type Values } from '../widgets/forms.js';
import { Await, Badge, Card, ClientLink, Empty, Link, When } from '../widgets/layout.js';
import { type Column, Table, useTenantColumn } from '../widgets/table.js';

type Ranked = Pick<DeviceRanking, 'items' | 'counts' | 'traffic'>;

const ROWS = { FIRST: 50, MORE: 1_000 } as const;

const TRAFFIC_TITLES: Readonly<Record<TrafficView, string>> = {
  'messages-in': 'Messages in',
  'bytes-in': 'Bytes in',
  'messages-out': 'Messages out',
  'bytes-out': 'Bytes out',
};

/** The tabs of the page Clients. Some have several views. */
const TABS = {
  overdue: { title: 'Devices that have not published for longer than expected', views: undefined },
  gone: { title: 'Devices that have left, first those without a DISCONNECT', views: undefined },
  silent: {
    title: 'Connected clients by their last PUBLISH',
    views: { silent: 'Longest silence', 'never-published': 'Never published' },
  },
  reconnecting: { title: 'Reconnects after a loss or a takeover, in about the last hour', views: undefined },
  'messages-in': { title: 'Traffic of about the last five minutes', views: TRAFFIC_TITLES },
};

export function tabOf(view: DeviceView): keyof typeof TABS {
  if (isTrafficView(view)) return 'messages-in';
  return view === 'never-published' ? 'silent' : view;
}

export function DeviceList({
  view,
  params: { prefix = '', more },
}: PageProps & { readonly view: DeviceView }): VNode {
  const { tenant } = useSession();
  const limit = more ? ROWS.MORE : ROWS.FIRST;
  const loaded = useLoad('GET /api/v1/devices', { view, prefix, limit, tenant }, RANKING_REFRESH_MS);
  const { title, views } = TABS[tabOf(view)];
  const search = (values: Values) => {
    goTo('clients', { view, ...values });
    loaded.reload();
  };
  const tabs = views && (
    <Tabs
      label="Order"
      options={views}
      current={view}
      linkOf={one => linkTo('clients', { view: one, prefix, tenant })}
    />
  );
  return (
    <Card title={title} aside={tabs}>
      <Form action="Search" onSubmit={search}>
        <Input
          label="Client id begins with"
          name="prefix"
          blanks="ask"
          value={prefix}
          placeholder="sensor-"
        />
      </Form>
      <Await loaded={loaded}>
        {({ items, total, counts, traffic, recordedSinceMs }) => (
          <>
            <DeviceTable
              view={view}
              ranking={{ items, counts, traffic }}
              empty={
                <Empty title={noDeviceText(view)}>
                  {prefix !== '' && 'Only the ids with this beginning were searched.'}
                </Empty>
              }
            />
            <p class="muted">
              The records began <When atMs={recordedSinceMs} />.{' '}
              {total > items.length && `These are the first ${count(items.length)} of ${count(total)}. `}
              {total > items.length && !more && (
                <Link to="clients" params={{ view, prefix, more: 'true' }}>
                  Show more
                </Link>
              )}
            </p>
          </>
        )}
      </Await>
    </Card>
  );
}

export function DeviceTable(props: {
  readonly view: DeviceView;
  readonly ranking: Ranked;
  readonly empty?: ComponentChildren;
}): VNode {
  return (
    <Table
      rows={props.ranking.items}
      keyOf={one => `${one.tenant}\0${one.clientId}`}
      columns={[...useNameColumns(), ...columnsOf(props.view, props.ranking)]}
      empty={props.empty}
    />
  );
}

function useNameColumns(): (Column<Device> | false)[] {
  return [
    {
      title: 'Client id',
      cell: one => <ClientLink clientId={one.clientId} tenant={one.tenant} />,
    },
    useTenantColumn(),
    { title: 'Address', cell: ({ connections }) => connections[0]!.address, isOptional: true },
    useHasSeveralNodes() && {
      title: 'Node',
      cell: ({ connections }) => connections[0]!.node,
      isOptional: true,
    },
  ];
}

function columnsOf(view: DeviceView, { items, counts, traffic }: Ranked): Column<Device>[] {
  if (isTrafficView(view)) return trafficColumns(view, traffic);
  const state = { title: 'State', cell: (device: Device) => <DeviceState device={device} /> };
  const reason = { title: 'Reason', cell: (device: Device) => <Reason device={device} /> };
  if (view === 'gone')
    return [
      state,
      { title: 'Left', cell: ({ connections }) => <When atMs={connections[0]!.endedAtMs!} /> },
      reason,
    ];
  if (view === 'reconnecting')
    return [
      state,
      { title: 'Reconnects', cell: ({ reconnects }) => count(reconnects), isNumber: true },
      reason,
    ];
  // The longest silence comes first, so these are the devices that the Overview counts.
  const silent = new Set(view === 'silent' ? items.slice(0, counts.silent) : []);
  const lastPublish = (device: Device) => (
    <>
      {device.lastPublishAtMs ? <When atMs={device.lastPublishAtMs} /> : 'none on record'}{' '}
      {silent.has(device) && <Badge tone="warn">silent</Badge>}
    </>
  );
  return [
    { title: 'Connected', cell: ({ connections }) => <When atMs={connections[0]!.connectedAtMs} /> },
    { title: 'Last PUBLISH', cell: lastPublish },
  ];
}

function trafficColumns(view: TrafficView, total: Device['traffic']): Column<Device>[] {
  const chosen = TRAFFIC_VIEWS[view];
  return [
    ...Object.entries(TRAFFIC_VIEWS).map(([one, figure]) => ({
      title: TRAFFIC_TITLES[one as TrafficView],
      cell: ({ traffic }: Device) => (one.startsWith('bytes') ? size : count)(traffic[figure]),
      isNumber: true,
      isOptional: one !== view,
    })),
    { title: 'Share', cell: ({ traffic }) => shareText(traffic[chosen], total[chosen]), isNumber: true },
  ];
}

function Reason({ device }: { readonly device: Device }): VNode {
  const text = sharingText(device) ?? device.connections.find(({ reason }) => reason)?.reason ?? '';
  return (
    <span class="prose">
      {device.sharedBy && <Badge tone="bad">shared id</Badge>} {visible(text)}
    </span>
  );
}
