import type { VNode } from 'preact';
import type { RefusalKind, RefusalsReport, RefusedClient } from '../../../common/clients/refusals.js';
import { splitLogin } from '../../../common/plugin/login-name.js';
import { NEVER, useLoad } from '../loading.js';
import { linkWith } from '../location.js';
import { type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import type { Nodes } from '../values/first-steps.js';
import { count, plural, visible } from '../values/format.js';
import { Input, Tabs } from '../widgets/forms.js';
import { Await, Badge, Card, ClientLink, EmptyCard, Heading, Name, When } from '../widgets/layout.js';
import { Search } from '../widgets/search.js';
import { type Column, Table } from '../widgets/table.js';

type Refusal = RefusalsReport['items'][number];

const KINDS = { connection: 'Connections', subscription: 'Subscriptions', message: 'Messages' };
const ONGOING_MS = 300_000;

const isOngoing = ({ lastAtMs }: Refusal) => Date.now() - lastAtMs < ONGOING_MS;
const keyOf = ({ tenant, kind, reasonCode, cause }: Refusal) =>
  JSON.stringify([tenant, kind, reasonCode, cause]);

export function RefusalsPage({ params: { kind: chosen = '', text = '' } }: PageProps): VNode {
  const { tenant, caller } = useSession();
  const kind = Object.hasOwn(KINDS, chosen) ? (chosen as RefusalKind) : undefined;
  const loaded = useLoad('GET /api/v1/refusals', { tenant, kind, contains: text });
  const stats = useLoad('GET /api/v1/stats', caller.tenant === undefined ? {} : undefined, NEVER);
  const about = `The causes of the last day, on all running nodes.${caller.tenant === undefined ? '' : " A client that fails to authenticate has no tenant, so only the broker's operators see it."}`;
  const empty = (
    <EmptyCard title={text === '' && kind === undefined ? 'Nothing was refused' : 'No refusal matches'}>
      If a device is neither here nor among the clients, check its host, its port and the firewall.
    </EmptyCard>
  );
  // Causes that keep occurring would swap places at each refresh if their latest times decided.
  const cards = (items: readonly Refusal[]) =>
    items
      .toSorted((one, other) => Number(isOngoing(other)) - Number(isOngoing(one)) || other.count - one.count)
      .map(one => <Cause key={keyOf(one)} refusal={one} nodes={stats.data?.nodes ?? []} />);
  const field = (
    <Input label="Client id, user, address or topic contains" name="text" placeholder="10.1.4." />
  );
  return (
    <>
      <Heading title="Refusals" about={about}>
        <Tabs
          label="Kind"
          options={{ all: 'All', ...KINDS }}
          current={kind ?? 'all'}
          linkOf={one => linkWith({ kind: one })}
        />
      </Heading>
      <Search values={{ text }} fields={field} isCard>
        <Await loaded={loaded}>{({ items }) => (items.length === 0 ? empty : cards(items))}</Await>
      </Search>
    </>
  );
}

function Cause({ refusal, nodes }: { readonly refusal: Refusal; readonly nodes: Nodes }): VNode {
  const { kind, tenant, reasonCode, cause, remedy, clients, firstAtMs } = refusal;
  const [, title = cause, detail] = /^(.+?) \((.+)\)$/s.exec(cause) ?? [];
  const unlisted = clients.reduce((rest, client) => rest - client.count, refusal.count);
  const aside = (
    <span class="row muted">
      <span>
        {tenant !== undefined && (
          <>
            tenant <Name text={tenant} /> ·{' '}
          </>
        )}
        {reasonCode !== undefined && `code 0x${reasonCode.toString(16).toUpperCase()} · `}
        first <When atMs={firstAtMs} />
      </span>
      <Badge tone={isOngoing(refusal) ? 'bad' : 'plain'}>{plural(refusal.count, kind)}</Badge>
    </span>
  );
  return (
    <Card title={visible(title.replace(/^[a-z](?=[a-z]* )/, letter => letter.toUpperCase()))} aside={aside}>
      {detail && (
        <p>
          <Name text={detail} />
        </p>
      )}
      <p class="finding accent">{visible(remedy)}</p>
      <Table rows={clients} keyOf={(_, at) => at} columns={useColumns(refusal, nodes)} empty={null} />
      {unlisted > 0 && (
        <p class="muted">Other clients had {plural(unlisted, 'more refusal')}. Search to find one of them.</p>
      )}
    </Card>
  );
}

function useColumns({ kind, tenant, clients }: Refusal, nodes: Nodes): (Column<RefusedClient> | false)[] {
  // A client that has failed to log in has no tenant, but its listener or its login names the one that it has meant.
  const claimedTenant = ({ listener, node, user }: RefusedClient) =>
    nodes.find(({ name }) => name === node)?.listeners.find(({ name }) => name === listener)?.details
      ?.tenant ?? splitLogin(user).tenant;
  const has = (field: keyof RefusedClient) => clients.some(client => client[field]);
  return [
    has('clientId') && {
      title: 'Client id',
      cell: one =>
        one.clientId && <ClientLink clientId={one.clientId} tenant={tenant ?? claimedTenant(one)} />,
    },
    has('user') && { title: 'User', cell: ({ user }) => <Name text={user} /> },
    { title: 'Address', cell: ({ address }) => address },
    has('topic') && {
      title: kind === 'message' ? 'Topic' : 'Filter',
      cell: ({ topic = '' }) => <Name text={topic} />,
    },
    has('detail') && {
      title: 'Because',
      cell: ({ detail = '' }) => <span class="prose reason">{visible(detail)}</span>,
    },
    kind === 'connection' && has('listener') && { title: 'Listener', cell: ({ listener }) => listener },
    useHasSeveralNodes() && { title: 'Node', cell: ({ node }) => node, isOptional: true },
    { title: 'Times', cell: client => count(client.count), isNumber: true },
    { title: 'Last', cell: ({ lastAtMs }) => <When atMs={lastAtMs} />, isNumber: true },
  ];
}
