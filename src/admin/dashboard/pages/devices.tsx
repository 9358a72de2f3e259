import type { ComponentChildren, VNode } from 'preact';
import {
  type DeviceView,
  foldingText,
  isTrafficView,
  noDeviceText,
  replacedText,
  sharingText,
  TRAFFIC_VIEWS,
  type TrafficView,
} from '../../../common/clients/device-views.js';
import type { Device, DeviceRanking } from '../../../common/clients/devices.js';
import { useLoad } from '../loading.js';
import { linkWith } from '../location.js';
import { type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import { count, size, visible } from '../values/format.js';
import {
  DeviceState,
  foldedText,
  graceText,
  isOverdue,
  keyOfDevice,
  OverdueStatus,
  periodText,
  RANKING_REFRESH_MS,
  shareText,
} from '../widgets/devices.js';
import { Input, Tabs } from '../widgets/forms.js';
import { Await, Badge, Card, ClientLink, Empty, Name, ReadAt, When } from '../widgets/layout.js';
import { Search } from '../widgets/search.js';
import { type Column, Table, useTenantColumn } from '../widgets/table.js';
import { DeviceDeletion } from './device-deletion.js';
import { OverdueRules, RuleFromEstimate } from './overdue-rules.js';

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
  grace: {
    title: "Late devices that have one period to return after the broker's downtime",
    views: undefined,
  },
  gone: { title: 'Devices that have left, first those without a DISCONNECT', views: undefined },
  'changing-ids': { title: 'Client ids that are taken for the changing ids of a device', views: undefined },
  silent: {
    title: 'Connected clients by their last PUBLISH',
    views: { silent: 'Longest silence', 'never-published': 'Never published' },
  },
  reconnecting: { title: 'Reconnects after a loss or a takeover, in about the last hour', views: undefined },
  'messages-in': { title: 'Traffic of about the last five minutes', views: TRAFFIC_TITLES },
};

export function tabOf(view: DeviceView): DeviceView {
  if (view === 'changing-ids') return 'gone';
  return view === 'grace' ? 'overdue' : listOf(view);
}

function listOf(view: DeviceView): keyof typeof TABS {
  if (isTrafficView(view)) return 'messages-in';
  return view === 'never-published' ? 'silent' : view;
}

export function DeviceList({
  view,
  params: { prefix = '', more },
}: PageProps & { readonly view: DeviceView }): VNode {
  const { tenant, mayChange } = useSession();
  const limit = more ? ROWS.MORE : ROWS.FIRST;
  const query = { view, prefix, limit, tenant, fold: true };
  const loaded = useLoad('GET /api/v1/devices', query, RANKING_REFRESH_MS);
  const { title, views } = TABS[listOf(view)];
  const tabs = views && (
    <Tabs label="Order" options={views} current={view} linkOf={one => linkWith({ view: one })} />
  );
  const first = loaded.data?.items[0];
  const deletion = mayChange && view === 'gone' && prefix !== '' && first && (
    <DeviceDeletion action="Forget all that match" tenant={tenant} prefix={prefix} />
  );
  const empty = (
    <Empty title={noDeviceText(view)}>
      {prefix !== '' && 'Only the ids with this beginning were searched. '}
      {view === 'overdue' &&
        'A device can be overdue only if it has a rule, or has published often enough for an estimate.'}
    </Empty>
  );
  const field = <Input label="Client id begins with" name="prefix" blanks="ask" placeholder="sensor-" />;
  return (
    <>
      <Card title={title} aside={tabs}>
        <Search values={{ prefix }} fields={field}>
          <Await loaded={loaded}>
            {ranking => (
              <>
                <DeviceTable view={view} ranking={ranking} empty={empty} />
                <Coverage view={view} ranking={ranking} hasMore={!more} />
              </>
            )}
          </Await>
          <footer class="row pager">
            <ReadAt loaded={loaded} />
            {deletion}
          </footer>
        </Search>
      </Card>
      {view === 'overdue' && <OverdueRules />}
    </>
  );
}

interface RankingProps {
  readonly view: DeviceView;
  readonly ranking: DeviceRanking;
}

/** Says what a list leaves out. */
function Coverage({ view, ranking, hasMore }: RankingProps & { readonly hasMore: boolean }): VNode {
  const { items, total, counts, recordedSinceMs } = ranking;
  return (
    <p class="muted">
      {view === 'overdue' && counts.inGrace > 0 && (
        <>
          <a href={linkWith({ view: 'grace' })}>{graceText(counts.inGrace)}</a>.{' '}
        </>
      )}
      {view === 'changing-ids'
        ? 'If one of these is a fixed id, a rule for the whole id keeps it apart. '
        : counts.changingIds > 0 && (
            <>
              <a href={linkWith({ view: 'changing-ids' })}>{foldingText(counts.changingIds)}</a>.{' '}
            </>
          )}
      {counts.possiblyReplaced > 0 && `${replacedText(counts.possiblyReplaced)}. `}
      The records began <When atMs={recordedSinceMs} />.{' '}
      {total > items.length && `These are the first ${count(items.length)} of ${count(total)}. `}
      {total > items.length && hasMore && <a href={linkWith({ more: 'true' })}>Show more</a>}
    </p>
  );
}

export function DeviceTable({
  view,
  ranking,
  empty,
}: RankingProps & { readonly empty?: ComponentChildren }): VNode {
  const { mayChange } = useSession();
  // An empty prefix would forget all devices of the tenant.
  const actions: Column<Device> = {
    title: '',
    isNeededBy: ({ folded, expected }) =>
      view === 'overdue' ? expected?.source === 'estimate' : Boolean(folded?.prefix),
    cell: device =>
      view === 'overdue' ? (
        <RuleFromEstimate device={device} />
      ) : (
        device.folded?.prefix && (
          <DeviceDeletion action="Forget" tenant={device.tenant} prefix={device.folded.prefix} />
        )
      ),
  };
  return (
    <Table
      rows={ranking.items}
      keyOf={keyOfDevice}
      columns={[...useNameColumns(), ...columnsOf(view, ranking), mayChange && actions]}
      empty={empty}
    />
  );
}

function DeviceName({ device }: { readonly device: Device }): VNode {
  const { clientId, tenant, folded, possiblyReplacedBy, connections } = device;
  const { user } = connections[0]!;
  return (
    <>
      <ClientLink clientId={clientId} tenant={tenant} />
      {possiblyReplacedBy && (
        <div class="muted">
          may be <ClientLink clientId={possiblyReplacedBy} tenant={tenant} /> now
        </div>
      )}
      {folded && (
        <div class="muted">
          latest of {foldedText(folded)}
          {user !== '' && [' of the user ', <Name key="user" text={user} />]}
        </div>
      )}
    </>
  );
}

function useNameColumns(): (Column<Device> | false)[] {
  return [
    { title: 'Client id', cell: device => <DeviceName device={device} /> },
    useTenantColumn(),
    { title: 'Address', cell: ({ connections }) => connections[0]!.address, isOptional: true },
    useHasSeveralNodes() && {
      title: 'Node',
      cell: ({ connections }) => connections[0]!.node,
      isOptional: true,
    },
  ];
}

const COLUMN = {
  state: { title: 'State', cell: device => <DeviceState device={device} /> },
  status: {
    title: 'Publishing',
    cell: device => <OverdueStatus device={device} />,
    isNeededBy: ({ expected }) => expected !== undefined,
  },
  reason: { title: 'Reason', cell: device => <Reason device={device} /> },
  left: { title: 'Left', cell: ({ connections }) => <When atMs={connections[0]!.endedAtMs!} /> },
  connected: { title: 'Connected', cell: ({ connections }) => <When atMs={connections[0]!.connectedAtMs} /> },
  reconnects: { title: 'Reconnects', cell: ({ reconnects }) => count(reconnects), isNumber: true },
  lastPublish: {
    title: 'Last PUBLISH',
    cell: ({ lastPublishAtMs: atMs }) => (atMs ? <When atMs={atMs} /> : 'none on record'),
  },
  due: { title: 'Becomes overdue', cell: ({ expected }) => <When atMs={expected!.dueAtMs} /> },
  period: {
    title: 'Overdue after',
    cell: ({ expected }) =>
      expected && (
        <>
          {periodText(expected)} {expected.source === 'estimate' && <Badge tone="plain">estimate</Badge>}
        </>
      ),
  },
} as const satisfies Readonly<Record<string, Column<Device>>>;

function columnsOf(view: DeviceView, { items, counts, traffic }: DeviceRanking): Column<Device>[] {
  const { state, status, reason, left, connected, reconnects, lastPublish, period, due } = COLUMN;
  if (isTrafficView(view)) return trafficColumns(view, traffic);
  if (view === 'overdue')
    return [state, { ...status, isNeededBy: one => !isOverdue(one) }, lastPublish, period];
  if (view === 'grace') return [state, lastPublish, period, due];
  if (view === 'gone') return [state, status, left, reason];
  if (view === 'changing-ids') return [state, connected, lastPublish, reason];
  if (view === 'reconnecting') return [state, status, reconnects, reason];
  // The longest silence comes first, so these are the devices that the Overview counts.
  const silent = new Set(view === 'silent' ? items.slice(0, counts.silent) : []);
  const marked = (device: Device) => (
    <>
      {lastPublish.cell(device)} {silent.has(device) && <Badge tone="warn">silent</Badge>}
    </>
  );
  return [status, connected, { ...lastPublish, cell: marked }];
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
