import type { ComponentChildren, VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { DEVICE_VIEWS } from '../../../common/clients/device-views.js';
import type { DeviceRanking } from '../../../common/clients/devices.js';
import type { ItemOf } from '../../api/calls.js';
import { type Loaded, PACED, REFRESH_MS, useLoad, usePages } from '../loading.js';
import { linkTo, linkWith } from '../location.js';
import { type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import { count, plural, protocolName, size, visible } from '../values/format.js';
import { RANKING_REFRESH_MS } from '../widgets/devices.js';
import { Select, Tabs } from '../widgets/forms.js';
import { Await, Card, ClientLink, Empty, Heading, Link, Name, ReadAt, When } from '../widgets/layout.js';
import { queryOf, SearchBy } from '../widgets/search.js';
import { ClientState } from '../widgets/subscriptions.js';
import { type Column, LoadedTable, PagedTable, useTenantColumn } from '../widgets/table.js';
import { DeviceList, DeviceTable, tabOf } from './devices.js';

type Client = ItemOf<'GET /api/v1/clients'>;

const PER_PAGE = 50;
const TENANTS_MAX = 5;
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
  const list = view === 'all' ? <Found params={params} /> : <Ranking isByDelay={view === 'slow'} />;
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
      <strong>{count(one.data.usage.connections)} connected</strong> in this tenant, and{' '}
      {plural(one.data.usage.persistentSessions, 'stored session')} with or without a connection
    </>
  );
}

const keyOf = ({ tenant, clientId }: Pick<Client, 'tenant' | 'clientId'>) => `${tenant}\0${clientId}`;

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

function Found({ params }: PageProps): VNode {
  const { tenant } = useSession();
  const { by = 'prefix', text = '' } = params;
  const state = params.connected === 'true' || params.connected === 'false' ? params.connected : '';
  const connected = state === '' ? undefined : state === 'true';
  // Any other search may read all clients.
  const isCheap = (text === '' || by === 'prefix') && state === '';
  const query = { ...queryOf(CONDITIONS, by, text), connected, tenant };
  const paged = usePages('GET /api/v1/clients', query, PER_PAGE, isCheap ? REFRESH_MS : PACED);
  const found = paged.data?.items ?? [];
  const isAboutId = text !== '' && (by === 'prefix' || by === 'contains');
  // A device with a clean session is on no list of sessions after it has left.
  const goneQuery = { view: 'gone', prefix: text, limit: PER_PAGE, tenant, fold: true } as const;
  const gone = useLoad('GET /api/v1/devices', isAboutId ? goneQuery : undefined, RANKING_REFRESH_MS);
  const left = gone.data?.items ?? [];
  const showsGone =
    connected !== true && left.some(device => !found.some(one => keyOf(one) === keyOf(device)));
  const absence = isAboutId && <AbsenceLinks id={text} gone={gone} />;
  // An id comes before all longer ones that begin with it, so the first page would have it.
  const isDecided = paged.skipped === 0 && (by === 'prefix' || paged.next === undefined);
  const lacksExactId = absence && isDecided && found.length > 0 && !found.some(one => one.clientId === text);
  const empty =
    text === '' && state === '' ? (
      <Empty title="There are no clients">
        Connect one with the <Link to="try">MQTT client</Link>. If a device should be here, a{' '}
        <Link to="trace">trace</Link> of its client id or address shows why it is refused.
      </Empty>
    ) : showsGone ? (
      'No connection or stored session matches.'
    ) : (
      <NoMatch by={by} text={text} absence={absence} />
    );
  const states = (
    <Select label="State" name="connected" options={{ '': 'Any', true: 'Connected', false: 'Offline' }} />
  );
  return (
    <Card>
      <SearchBy conditions={CONDITIONS} values={{ by, text, connected: state }} fields={states}>
        {lacksExactId && <p class="muted">None of these has exactly that id. {absence}</p>}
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
        {(showsGone || gone.error) && <Gone id={text} gone={gone} />}
      </SearchBy>
    </Card>
  );
}

interface GoneProps {
  readonly id: string;
  readonly gone: Loaded<DeviceRanking>;
}

function Gone({ id: text, gone }: GoneProps): VNode {
  return (
    <Await loaded={gone}>
      {ranking => (
        <>
          <div class="row">
            <p class="offer">
              <Link to="clients" params={{ view: 'gone', prefix: text }}>
                {plural(ranking.total, 'device')} whose id begins with <Name text={text} />
              </Link>{' '}
              {ranking.total === 1 ? 'has' : 'have'} left.
            </p>
            <ReadAt loaded={gone} />
          </div>
          <DeviceTable view="gone" ranking={ranking} />
        </>
      )}
    </Await>
  );
}

/** Links the page of a client id in each tenant that may know it. */
function AbsenceLinks({ id, gone }: GoneProps): ComponentChildren {
  if (gone.data === undefined && gone.error === undefined) return null;
  const { items = [], recordedTenants = [] } = gone.data ?? {};
  const exact = items.filter(({ clientId }) => clientId === id).map(({ tenant }) => tenant);
  const tenants = (exact.length > 0 ? exact : recordedTenants).slice(0, TENANTS_MAX);
  return (tenants.length > 0 ? tenants : [undefined]).map(of => [
    <Link key={of} to="client" params={{ id, of }}>
      Ask why this client id is absent{tenants.length > 1 && ` from ${visible(of!)}`}
    </Link>,
    '. ',
  ]);
}

function NoMatch(props: {
  readonly by: string;
  readonly text: string;
  readonly absence: VNode | false;
}): VNode {
  const { by, text, absence } = props;
  // A name may contain these characters, so the search is not refused.
  const [longestPart = ''] = text.split(/[*?%]/).sort((one, other) => other.length - one.length);
  if (longestPart !== text && (absence || by === 'userContains'))
    return (
      <Empty title="The search has no wildcards">
        No name has exactly the characters <Name text={text} />.{' '}
        <a href={linkWith({ by: absence ? 'contains' : by, text: longestPart })}>
          Search for names that contain <Name text={longestPart} />
        </a>
      </Empty>
    );
  return (
    <Empty title="No connection or stored session matches">
      {absence ? (
        <>
          Upper and lower case differ. {absence}See also the <Link to="refusals">recent refusals</Link>.
        </>
      ) : (
        text !== '' && 'Only connected clients have a user, an address and a node.'
      )}
    </Empty>
  );
}

function Ranking({ isByDelay }: { readonly isByDelay: boolean }): VNode {
  const { tenant } = useSession();
  const route = isByDelay ? 'GET /api/v1/slowest-subscribers' : 'GET /api/v1/largest-queues';
  const loaded = useLoad(route, { tenant, limit: PER_PAGE }, PACED);
  const measures: Column<Client>[] = isByDelay
    ? [
        { title: 'Unread', cell: ({ connection }) => size(connection?.unsentBytes ?? 0), isNumber: true },
        { title: 'Delay', cell: ({ connection }) => duration(connection?.delayMs ?? 0), isNumber: true },
      ]
    : [{ title: 'Size', cell: ({ queuedBytes }) => size(queuedBytes), isNumber: true }];
  const columns = [...useColumns(), ...measures];
  return (
    <Card
      title={`Up to ${PER_PAGE} clients ${isByDelay ? 'whose messages have waited longest' : 'with the most queued messages'}`}
      aside={<ReadAt loaded={loaded} />}
    >
      <LoadedTable
        loaded={loaded}
        columns={columns}
        keyOf={keyOf}
        empty={
          <Empty title={isByDelay ? 'No connected client is behind' : 'No messages are waiting'}>
            <Link to="lag">Lag</Link> shows the backlogs of shared groups and of offline sessions.
          </Empty>
        }
      />
    </Card>
  );
}
