import type { VNode } from 'preact';
import type { Client, Page } from '../../clients/clients.js';
import { count, duration, protocolName, size } from '../format.js';
import { useLoad, usePages } from '../loading.js';
import { goTo, linkTo } from '../location.js';
import { withQuery } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { Form, Input, Select, Tabs } from '../widgets/forms.js';
import { Await, Badge, Card, ClientLink, Empty, Heading, Name, When } from '../widgets/layout.js';
import { type Column, PagedTable, Table } from '../widgets/table.js';

const PER_PAGE = 50;
const VIEWS = { all: 'All', queues: 'Largest queues', slow: 'Slowest' };
/** The keys are the query parameters of the list. */
const SEARCHES = {
  prefix: 'Client id begins with',
  contains: 'Client id contains',
  userContains: 'User contains',
  address: 'Address is',
  node: 'Node is',
};

export function ClientsPage({ params }: PageProps): VNode {
  const { tenant } = useSession();
  const { view = 'all' } = params;
  return (
    <>
      <Heading title="Clients" about="Connected clients and stored sessions, on all nodes.">
        <Tabs
          label="View"
          options={VIEWS}
          current={view}
          linkOf={one => linkTo('clients', { view: one, tenant })}
        />
      </Heading>
      {view === 'all' ? <Search params={params} /> : <Ranking isByDelay={view === 'slow'} />}
    </>
  );
}

export function ClientState({ client: { connected } }: { readonly client: Client }): VNode {
  return connected ? <Badge tone="good">connected</Badge> : <Badge tone="plain">offline</Badge>;
}

const keyOf = ({ tenant, clientId }: Client) => `${tenant}\0${clientId}`;

/** The tenant has a column only if the rows differ in it. */
function columnsFor(rows: readonly Client[] = []): (Column<Client> | false)[] {
  const connected =
    (cell: (connection: NonNullable<Client['connection']>) => VNode | string) => (client: Client) =>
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
    rows.some(({ tenant }) => tenant !== rows[0]!.tenant) && {
      title: 'Tenant',
      cell: ({ tenant }) => <Name text={tenant} />,
    },
    { title: 'State', cell: client => <ClientState client={client} /> },
    { title: 'Since', cell: since, isOptional: true },
    { title: 'User', cell: connected(({ user }) => <Name text={user} />), isOptional: true },
    { title: 'Address', cell: connected(({ address }) => address), isOptional: true },
    { title: 'Node', cell: connected(({ node }) => node), isOptional: true },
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
  const { by = 'prefix', text = '', connected = '' } = params;
  const path = withQuery('/api/v1/clients', { [by]: text, connected, tenant });
  // A search that reads all clients is not repeated by itself.
  const isCheap = (text === '' || by === 'prefix') && connected === '';
  const paged = usePages<Client>(path, PER_PAGE, isCheap ? undefined : Number.POSITIVE_INFINITY);
  const search = (values: object) => {
    goTo('clients', { ...values, tenant });
    paged.reload();
  };
  const empty =
    text === '' && connected === '' ? (
      <Empty title="There are no clients yet">
        Connect one with the <a href={linkTo('try')}>MQTT client</a>. If a device should be here, a{' '}
        <a href={linkTo('trace', { tenant })}>trace</a> of its client id or address shows why it is refused.
      </Empty>
    ) : (
      <Empty title="No client matches">
        Search for less, or{' '}
        <a href={linkTo('client', { id: text, tenant })}>ask why this client id is absent</a>.
      </Empty>
    );
  return (
    <Card>
      <Form action="Search" onSubmit={search}>
        <Select label="Condition" name="by" value={by} options={SEARCHES} />
        <Input label="Text" name="text" value={text} />
        <Select
          label="State"
          name="connected"
          value={connected}
          options={{ '': 'Any', true: 'Connected', false: 'Offline' }}
        />
      </Form>
      <PagedTable paged={paged} columns={columnsFor(paged.data?.items)} keyOf={keyOf} empty={empty} />
    </Card>
  );
}

function Ranking({ isByDelay }: { readonly isByDelay: boolean }): VNode {
  const { tenant } = useSession();
  const path = isByDelay ? '/api/v1/slowest-subscribers' : '/api/v1/largest-queues';
  const loaded = useLoad<Page<Client>>(
    withQuery(path, { tenant, limit: PER_PAGE }),
    Number.POSITIVE_INFINITY,
  );
  const measure: Column<Client> = isByDelay
    ? { title: 'Delay', cell: ({ connection }) => duration(connection?.delayMs ?? 0), isNumber: true }
    : { title: 'Size', cell: ({ queuedBytes }) => size(queuedBytes), isNumber: true };
  const refresh = (
    <button type="button" onClick={loaded.reload}>
      Refresh
    </button>
  );
  return (
    <Card
      title={
        isByDelay ? 'Clients whose messages have waited longest' : 'Clients with the most queued messages'
      }
      aside={refresh}
    >
      <Await loaded={loaded}>
        {({ items }) => (
          <Table
            rows={items}
            columns={[...columnsFor(items), measure]}
            keyOf={keyOf}
            empty={<Empty title="No messages are waiting">Clients appear here when they fall behind.</Empty>}
          />
        )}
      </Await>
    </Card>
  );
}
