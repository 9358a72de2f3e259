import type { ComponentChildren, VNode } from 'preact';
import { duration } from '../../../common/base/duration.js';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import type { ResultOf } from '../../api/calls.js';
import { useArchive } from '../archive-search.js';
import { NEVER, useLoad, useLoadWith, usePages } from '../loading.js';
import { call, messageOf, read } from '../requests.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { amountOf } from '../values/amounts.js';
import { payloadOf } from '../values/bytes.js';
import { FieldError } from '../values/field-errors.js';
import { count, plural, protocolName, size, visible } from '../values/format.js';
import { Deletion } from '../widgets/deletion.js';
import { Amount, Dialog, Input, QosSelect, type Values } from '../widgets/forms.js';
import {
  Await,
  Card,
  Empty,
  EmptyCard,
  Facts,
  Heading,
  Link,
  Name,
  Notice,
  ReadAt,
  type Tone,
  When,
} from '../widgets/layout.js';
import { PayloadPreview } from '../widgets/payload.js';
import { Search } from '../widgets/search.js';
import { ClientState, SUBSCRIPTION, type SubscriptionRow } from '../widgets/subscriptions.js';
import { PagedTable } from '../widgets/table.js';
import { DeviceMessages } from './archive-cards.js';
import { NewBan } from './bans.js';
import { DeviceHistory } from './device-history.js';
import { DeviceTimeline } from './device-timeline.js';

type ClientDetails = ResultOf<'GET /api/v1/clients/:id'>;
type Traffic = NonNullable<ClientDetails['connection']>['sent'];
type Explanation = ResultOf<'GET /api/v1/clients/:id/explain'>;
type FilterResults = ResultOf<'POST /api/v1/clients/:id/subscribe'>;

const PER_PAGE = 20;
const FOR_EVER = 0xffff_ffff;

/** Names a client as the routes do. */
interface ClientProps {
  readonly id: string;
  readonly tenant: string;
}

/** The parameter `of` names the client's tenant, so that a visit leaves the chosen tenant as it is. */
export function ClientPage({ params: { id = '', of } }: PageProps): VNode {
  const chosen = useOneTenant();
  const name = { id, tenant: of ?? chosen };
  const loaded = useLoad('GET /api/v1/clients/:id', name);
  const client = loaded.data;
  const archive = useArchive(name.tenant);
  const timelines = archive.data?.filters.includes(EVENTS_FILTER) ? archive.data : undefined;
  const title = (
    <>
      <Name text={id} /> {client && !loaded.error && <ClientState client={client} />}
    </>
  );
  const about = (
    <>
      Tenant <Name text={name.tenant} /> · <Link to="clients">All clients</Link>
    </>
  );
  return (
    <>
      <Heading title={title} about={about}>
        <Link to="trace" params={{ by: 'clientId', text: id, tenant: name.tenant }} class="button">
          Trace
        </Link>
        {useSession().mayChange && <Actions {...name} client={client} />}
      </Heading>
      {timelines && <DeviceTimeline key={JSON.stringify(['timeline', name])} id={id} archive={timelines} />}
      <DeviceHistory {...name} />
      {!timelines && <DeviceMessages {...name} loaded={archive} />}
      <Explain {...name} />
      {loaded.error?.status === 404 ? (
        <EmptyCard title="The client has no connection and no stored session">
          {visible(messageOf(loaded.error))}
        </EmptyCard>
      ) : (
        <Await loaded={loaded}>
          {details => (
            <>
              <div class="columns">
                <ConnectionCard client={details} />
                <SessionCard client={details} />
              </div>
              <Subscriptions {...name} />
              <Queue {...name} />
            </>
          )}
        </Await>
      )}
    </>
  );
}

function Actions(props: ClientProps & { readonly client: ClientDetails | undefined }): VNode {
  const { id, tenant, client } = props;
  const kick = async ({ serverReference }: Values) => {
    await call('POST /api/v1/clients/:id/kick', {
      id,
      tenant,
      body: serverReference ? { serverReference } : {},
    });
    return `${id} was disconnected.`;
  };
  const endSession = async () => {
    await call('DELETE /api/v1/clients/:id/session', { id, tenant });
    return `The session of ${id} was deleted.`;
  };
  return (
    <>
      {client?.connected && (
        <Link to="ask" params={{ id, of: tenant }} class="button">
          Ask this device
        </Link>
      )}
      {client?.connected && (
        <Dialog action="Kick" title="Disconnect this client?" tenant={tenant} onSubmit={kick} isDangerous>
          <p>Its will is published, and a persistent session stays. It may connect again.</p>
          <Input
            label="Server to use instead (optional, MQTT 5)"
            name="serverReference"
            placeholder="host:port"
          />
        </Dialog>
      )}
      {client && (
        <Deletion
          action="End session"
          title="Delete this session?"
          tenant={tenant}
          target={id}
          count={signal => read('GET /api/v1/clients/:id', { id, tenant }, signal)}
          countsOf={one => [one.subscriptionCount, one.queuedMessages]}
          onSubmit={endSession}
        >
          {({ subscriptionCount, queuedMessages }) => (
            <p>
              This disconnects the client, and deletes{' '}
              <strong>{plural(subscriptionCount, 'subscription')}</strong> and{' '}
              <strong>{plural(queuedMessages, 'queued message')}</strong>.
            </p>
          )}
        </Deletion>
      )}
      <NewBan clientId={id} tenant={tenant} />
    </>
  );
}

const TONES: Readonly<Record<Explanation['verdict'], Tone>> = {
  yes: 'good',
  later: 'accent',
  maybe: 'warn',
  no: 'bad',
};

function Explain(name: ClientProps): VNode {
  const { topic, qos = '1', payloadBytes = '' } = useSession().params;
  const loaded = useLoadWith(topic && JSON.stringify([name, topic, qos, payloadBytes]), NEVER, signal => {
    const message = {
      topic: topic!,
      qos: Number(qos),
      payloadBytes: amountOf({ payloadBytes }, 'payloadBytes'),
    };
    return read('GET /api/v1/clients/:id/explain', { ...name, ...message }, signal);
  });
  const fields = (
    <>
      <Input label="Topic" name="topic" blanks="ask" placeholder="home/lamp" required />
      <QosSelect />
      <Amount label="Payload size (optional)" name="payloadBytes" placeholder="2 kB" />
    </>
  );
  return (
    <Card title="Would this client get a message?" aside={topic && <ReadAt loaded={loaded} />}>
      <Search action="Explain" values={{ topic, qos, payloadBytes }} fields={fields}>
        {topic && (
          <Await loaded={loaded}>
            {response => (
              <Notice tone={TONES[response.verdict]}>
                <strong>{visible(response.summary)}</strong>
                <ul>
                  {response.facts.map(fact => (
                    <li key={fact}>{visible(fact)}</li>
                  ))}
                </ul>
                {response.remedy && <p>{visible(response.remedy)}</p>}
              </Notice>
            )}
          </Await>
        )}
      </Search>
    </Card>
  );
}

function trafficText({ messages, bytes, dropped }: Traffic): string {
  const total = messages.reduce((sum, one) => sum + one);
  const text = `${plural(total, 'message')}, ${size(bytes)}`;
  return dropped === 0 ? text : `${text}, ${count(dropped)} dropped`;
}

function ConnectionCard({ client: { connection } }: { readonly client: ClientDetails }): VNode {
  if (connection === undefined)
    return (
      <Card title="Connection">
        <Empty title="The client is not connected">A trace shows its next attempts to connect.</Empty>
      </Card>
    );
  const { user, address, port, keepAliveSeconds, willTopic, packetBytesMax } = connection;
  return (
    <Card title="Connection">
      <Facts
        facts={{
          User: user === '' ? 'anonymous' : <Name text={user} />,
          Address: port === 0 ? address : `${address}, port ${port}`,
          Node: connection.node,
          Listener: connection.listener,
          Protocol: `${protocolName(connection.protocolVersion)}, ${connection.transport}`,
          Connected: <When atMs={connection.connectedAtMs} />,
          'Last packet': <When atMs={connection.lastReceivedAtMs} />,
          'Keep-alive': keepAliveSeconds === 0 ? 'none' : duration(keepAliveSeconds * 1000),
          'From the client': trafficText(connection.received),
          'To the client': trafficText(connection.sent),
          'Largest packet': packetBytesMax === undefined ? undefined : size(packetBytesMax),
          Will: willTopic === undefined ? undefined : <Name text={willTopic} />,
        }}
      />
    </Card>
  );
}

function SessionCard({ client }: { readonly client: ClientDetails }): VNode {
  const { connection, lastDisconnect: last, expiresAtMs, expirySeconds } = client;
  const isRefusal = last?.by === 'refusal';
  const kept =
    expirySeconds === FOR_EVER ? 'for ever' : `for ${duration(expirySeconds * 1000)} after a disconnect`;
  return (
    <Card title="Session">
      <Facts
        facts={{
          Kept: client.persistent ? kept : 'until the connection ends',
          Expires: expiresAtMs === undefined ? undefined : <When atMs={expiresAtMs} />,
          Queued: `${plural(client.queuedMessages, 'message')}, ${size(client.queuedBytes)}`,
          'Dropped from the queue': count(client.queueDropped),
          'In flight': connection && `${count(connection.inflight)} of ${count(connection.inflightMax)}`,
          'Unread output': connection && size(connection.unsentBytes),
          Delay: connection && duration(connection.delayMs),
          [isRefusal ? 'Last refused attempt' : 'Last disconnect']: last && (
            <>
              <When atMs={last.atMs} />
              {isRefusal && visible(`, from ${last.address}${last.user && ` as the user ${last.user}`}`)}:{' '}
              {visible(last.reason)}
            </>
          ),
        }}
      />
    </Card>
  );
}

function Subscriptions({ id, tenant }: ClientProps): VNode {
  const { mayChange } = useSession();
  const paged = usePages('GET /api/v1/subscriptions', { clientId: id, tenant }, PER_PAGE);
  const confirm = ({ results: [result] }: FilterResults, verb: string) => {
    if (result!.reasonCode >= 0x80)
      throw new FieldError('filter', `the broker refused it: ${result!.reason}`);
    return `${id} ${verb} ${result!.filter}.`;
  };
  const subscribe = async ({ filter = '', qos }: Values) => {
    const body = { subscriptions: [{ filter, qos: Number(qos) }] };
    return confirm(
      await call('POST /api/v1/clients/:id/subscribe', { id, tenant, body }),
      'now subscribes to',
    );
  };
  const unsubscribe = async (filter: string) => {
    const body = { filters: [filter] };
    return confirm(
      await call('POST /api/v1/clients/:id/unsubscribe', { id, tenant, body }),
      'no longer subscribes to',
    );
  };
  const removal = ({ filter }: SubscriptionRow) => (
    <Dialog
      action="Unsubscribe"
      title="Remove this subscription?"
      tenant={tenant}
      onSubmit={() => unsubscribe(filter)}
      isDangerous
    >
      <p>
        The client stops getting <Name text={filter} />, and is not told.
      </p>
    </Dialog>
  );
  const addition = mayChange && (
    <Dialog action="Subscribe" title="Subscribe for this client" tenant={tenant} onSubmit={subscribe}>
      <Input label="Filter" name="filter" placeholder="home/#" required />
      <QosSelect />
    </Dialog>
  );
  return (
    <Card title="Subscriptions" aside={addition}>
      <RefusedFilters id={id} tenant={tenant} />
      <PagedTable
        paged={paged}
        keyOf={({ filter }) => filter}
        columns={[
          SUBSCRIPTION.filter,
          SUBSCRIPTION.qos,
          SUBSCRIPTION.options,
          mayChange && !id.startsWith(BRIDGE_ID_PREFIX) && { title: '', cell: removal },
        ]}
        empty={
          <Empty title="The client has no subscriptions">It gets no messages until it subscribes.</Empty>
        }
      />
    </Card>
  );
}

function RefusedFilters({ id, tenant }: ClientProps): ComponentChildren {
  const { data } = useLoad('GET /api/v1/refusals', { tenant, kind: 'subscription', contains: id });
  return data?.items.flatMap(({ cause, clients }) =>
    clients
      .filter(({ clientId }) => clientId === id)
      .map(({ topic = '', detail, lastAtMs }) => (
        <Notice key={cause + topic} tone="warn">
          Its subscription to <Name text={topic} /> was refused <When atMs={lastAtMs} />:{' '}
          {visible(detail ?? cause)}.{' '}
          <Link to="refusals" params={{ tenant, text: id }}>
            Remedy
          </Link>
        </Notice>
      )),
  );
}

function Queue(name: ClientProps): VNode {
  const paged = usePages('GET /api/v1/clients/:id/queue', name, PER_PAGE);
  return (
    <Card title="Queued messages">
      <PagedTable
        paged={paged}
        keyOf={(_, index) => index}
        columns={[
          { title: 'Topic', cell: ({ topic }) => <Name text={topic} /> },
          { title: 'Payload', cell: message => <PayloadPreview payload={payloadOf(message)} /> },
          { title: 'QoS', cell: ({ qos }) => String(qos) },
          {
            title: 'Published',
            cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} />,
          },
        ]}
        empty={
          <Empty title="The queue is empty">
            Messages of QoS 1 and 2 wait here while the client is offline or slow.
          </Empty>
        }
      />
    </Card>
  );
}
