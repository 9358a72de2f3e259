import type { VNode } from 'preact';
import type { ItemOf } from '../../api/calls.js';
import { duration } from '../../base/duration.js';
import { DEVICE_VIEWS } from '../../clients/device-views.js';
import { useInternalSessions } from '../internal-sessions.js';
import { NEVER, REFRESH_MS, useLoad, usePages } from '../loading.js';
import { linkTo } from '../location.js';
import { type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import { connectionsText } from '../values/connections.js';
import { count, plural, protocolName, size } from '../values/format.js';
import { Select, Tabs } from '../widgets/forms.js';
import { Await, Card, ClientLink, Empty, Heading, Link, Name, When } from '../widgets/layout.js';
import { queryOf, SearchForm } from '../widgets/search.js';
import { ClientState } from '../widgets/subscriptions.js';
import { type Column, PagedTable, Table, useTenantColumn } from '../widgets/table.js';
import { DeviceList, DeviceTable, tabOf } from './devices.js';

type Client = ItemOf<'GET /api/v1/clients'>;

const PER_PAGE = 50;
const VIEWS = {
  all: 'All',
  overdue: 'Overdue',
  gone: 'Gone',
  silent: 'Silent',
  reconnecting: 'Reconnecting',
  'messages-in': 'Loudest',
  queues: 'Largest queues',
  slow: 'Slowest',
};
const CONDITIONS = {
  prefix: { label: 'Client id begins with', example: 'sensor-' },
  contains: { label: 'Client id contains', example: 'boiler' },
  userContains: { label: 'User contains', example: 'bob' },
  address: { label: 'Address is in', example: '10.1.0.0/16' },
  node: { label: 'Node is', example: 'the name of a node' },
};

export function ClientsPage({ params }: PageProps): VNode {
  const { tenant } = useSession();
  const view = params.view === 'queues' || params.view === 'slow' ? params.view : 'all';
  const deviceView = DEVICE_VIEWS.find(one => one === params.view);
  const list = view === 'all' ? <Search params={params} /> : <Ranking isByDelay={view === 'slow'} />;
  return (
    <>
      <Heading title="Clients" about={<Total />}>
        <Tabs
          label="View"
          options={VIEWS}
          current={deviceView ? tabOf(deviceView) : view}
          linkOf={one => linkTo('clients', { view: one, tenant })}
        />
      </Heading>
      {deviceView ? <DeviceList view={deviceView} params={params} /> : list}
    </>
  );
}

/** The totals come from the nodes' counters, because counting a list would read every client. */
function Total(): VNode {
  const { tenant } = useSession();
  const stats = useLoad('GET /api/v1/stats', tenant === undefined ? {} : undefined);
  const one = useLoad('GET /api/v1/tenants/:name', tenant === undefined ? undefined : { name: tenant });
  const internalOf = useInternalSessions(tenant);
  if (stats.data && !stats.error) {
    const { connections, offlineSessions } = stats.data.total;
    return (
      <>
        <strong>{count(connections)} connected</strong> in all tenants, and{' '}
        {plural(offlineSessions, 'stored session')} without a connection
      </>
    );
  }
  if (!one.data || one.error) return <>Connected clients and stored sessions, on all nodes.</>;
  return (
    <>
      <strong>{connectionsText(one.data.usage.connections, internalOf(one.data.name))} connected</strong> in
      this tenant, and {plural(one.data.usage.persistentSessions, 'stored session')} with or without a
      connection
    </>
  );
}

const keyOf = ({ tenant, clientId }: Client) => `${tenant}\0${clientId}`;

function useColumns(): (Column<Client> | false)[] {
  const connected =
    (cell: (connection: NonNullable<Client['connection']>) => VNode | string | false) => (client: Client) =>
      client.connection && cell(client.connection);
  const since = ({ connection, disconnectedAtMs }: Client) => {
    const atMs = connection?.connectedAtMs ?? disconnectedAtMs;
    return atMs !== undefined && <When atMs={atMs} />;
  };
  return [
    {
      title: 'Client id',
      cell: ({ clientId, tenant }) => <ClientLink clientId={clientId} tenant={tenant} />,
    },
    useTenantColumn(),
    { title: 'State', cell: client => <ClientState client={client} /> },
    { title: 'Since', cell: since, isOptional: true },
    { title: 'User', cell: connected(({ user }) => user !== '' && <Name text={user} />), isOptional: true },
    { title: 'Address', cell: connected(({ address }) => address), isOptional: true },
    useHasSeveralNodes() && { title: 'Node', cell: connected(({ node }) => node), isOptional: true },
    {
      title: 'Protocol',
      cell: connected(one => `${protocolName(one.protocolVersion)}, ${one.transport}`),
      isOptional: true,
    },
    { title: 'Filters', cell: client => count(client.subscriptionCount), isNumber: true, isOptional: true },
    { title: 'Queued', cell: client => count(client.queuedMessages), isNumber: true },
  ];
}

function Search({ params }: PageProps): VNode {
  const { tenant } = useSession();
  const { by = 'prefix', text = '' } = params;
  const state = params.connected === 'true' || params.connected === 'false' ? params.connected : '';
  const connected = state === '' ? undefined : state === 'true';
  // A search that reads all clients is not repeated by itself.
  const isCheap = (text === '' || by === 'prefix') && state === '';
  const query = { ...queryOf(CONDITIONS, by, text), connected, tenant };
  const paged = usePages('GET /api/v1/clients', query, PER_PAGE, isCheap ? REFRESH_MS : NEVER);
  const empty =
    text === '' && state === '' ? (
      <Empty title="There are no clients">
        Connect one with the <Link to="try">MQTT client</Link>. If a device should be here, a{' '}
        <Link to="trace">trace</Link> of its client id or address shows why it is refused.
      </Empty>
    ) : (
      <NoMatch by={by} text={text} mayBeGone={connected !== true} />
    );
  const found = paged.data?.items ?? [];
  // An id comes before all longer ones that begin with it, so the first page would have it.
  const isDecided = by === 'prefix' || (by === 'contains' && paged.next === undefined);
  const lacksExactId =
    text !== '' &&
    isDecided &&
    paged.skipped === 0 &&
    found.length > 0 &&
    !found.some(one => one.clientId === text);
  return (
    <Card>
      <SearchForm page="clients" conditions={CONDITIONS} by={by} text={text} onSearch={paged.reload}>
        <Select
          label="State"
          name="connected"
          value={state}
          options={{ '': 'Any', true: 'Connected', false: 'Offline' }}
        />
      </SearchForm>
      {lacksExactId && (
        <p class="muted">
          None of these has exactly that id. <AbsenceLink id={text} />.
        </p>
      )}
      {connected === false && (
        <p class="muted">
          These are stored sessions.{' '}
          <Link to="clients" params={{ view: 'gone' }}>
            The devices that have left
          </Link>{' '}
          include those with clean sessions.
        </p>
      )}
      <PagedTable paged={paged} columns={useColumns()} keyOf={keyOf} empty={empty} />
    </Card>
  );
}

function AbsenceLink({ id }: { readonly id: string }): VNode {
  return (
    <Link to="client" params={{ id }}>
      Ask why this client id is absent
    </Link>
  );
}

function NoMatch(props: { readonly by: string; readonly text: string; readonly mayBeGone: boolean }): VNode {
  const { by, text, mayBeGone } = props;
  const { tenant } = useSession();
  // A name may contain these characters, so the search is not refused.
  const [longestPart = ''] = text.split(/[*?%]/).sort((one, other) => other.length - one.length);
  const isAboutId = by === 'prefix' || by === 'contains';
  const query = { view: 'gone', prefix: text, limit: PER_PAGE, tenant, fold: true } as const;
  const gone = useLoad(
    'GET /api/v1/devices',
    text !== '' && isAboutId && mayBeGone ? query : undefined,
    NEVER,
  );
  if (gone.data?.items.length)
    return (
      <div class="stack">
        <p>
          No connection or stored session matches, but{' '}
          <Link to="clients" params={{ view: 'gone', prefix: text }}>
            {plural(gone.data.total, 'device')} whose id begins with <Name text={text} />
          </Link>{' '}
          {gone.data.total === 1 ? 'has' : 'have'} left.
        </p>
        <DeviceTable view="gone" ranking={gone.data} onChanged={gone.reload} />
      </div>
    );
  if (longestPart !== text && (isAboutId || by === 'userContains'))
    return (
      <Empty title="The search has no wildcards">
        No name has exactly the characters <Name text={text} />.{' '}
        <Link to="clients" params={{ by: isAboutId ? 'contains' : by, text: longestPart }}>
          Search for names that contain <Name text={longestPart} />
        </Link>
      </Empty>
    );
  return (
    <Empty title="No connection or stored session matches">
      {text !== '' && isAboutId && (
        <>
          Upper and lower case differ. <AbsenceLink id={text} />, or see the{' '}
          <Link to="refusals">recent refusals</Link>.
        </>
      )}
      {text !== '' && !isAboutId && 'Only connected clients have a user, an address and a node.'}
    </Empty>
  );
}

function Ranking({ isByDelay }: { readonly isByDelay: boolean }): VNode {
  const { tenant } = useSession();
  const route = isByDelay ? 'GET /api/v1/slowest-subscribers' : 'GET /api/v1/largest-queues';
  const loaded = useLoad(route, { tenant, limit: PER_PAGE }, NEVER);
  const measure: Column<Client> = isByDelay
    ? { title: 'Delay', cell: ({ connection }) => duration(connection?.delayMs ?? 0), isNumber: true }
    : { title: 'Size', cell: ({ queuedBytes }) => size(queuedBytes), isNumber: true };
  const columns = [...useColumns(), measure];
  const refresh = (
    <button type="button" class="small" onClick={loaded.reload}>
      Refresh
    </button>
  );
  return (
    <Card
      title={`Up to ${PER_PAGE} clients ${isByDelay ? 'whose messages have waited longest' : 'with the most queued messages'}`}
      aside={refresh}
    >
      <Await loaded={loaded}>
        {({ items }) => (
          <Table
            rows={items}
            columns={columns}
            keyOf={keyOf}
            empty={<Empty title="No messages are waiting">Clients appear here when they fall behind.</Empty>}
          />
        )}
      </Await>
    </Card>
  );
}
