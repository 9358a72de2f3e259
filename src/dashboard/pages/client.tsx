import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type {
  ClientDetails,
  Explanation,
  FilterResult,
  MessageView,
  Subscription,
  Traffic,
} from '../../clients/clients.js';
import { count, duration, plural, protocolName, size, visible } from '../format.js';
import { useLoad, usePages } from '../loading.js';
import { linkTo } from '../location.js';
import { type Query, request, withQuery } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { Confirm, Form, Input, QosSelect, type Values } from '../widgets/forms.js';
import { Await, Card, Empty, Facts, Heading, Name, Notice, type Tone, When } from '../widgets/layout.js';
import { PayloadPreview, payloadOf } from '../widgets/payload.js';
import { PagedTable } from '../widgets/table.js';
import { ClientState } from './clients.js';

const PER_PAGE = 20;
const FOR_EVER = 0xffff_ffff;

interface ClientProps {
  readonly clientId: string;
  /** Returns the path of one of the client's routes. */
  readonly pathOf: (rest: string, query?: Query) => string;
}

export function ClientPage({ params: { id: clientId = '' } }: PageProps): VNode {
  const { tenant, mayChange } = useSession();
  const pathOf = (rest: string, query?: Query) =>
    withQuery(`/api/v1/clients/${encodeURIComponent(clientId)}${rest}`, { ...query, tenant });
  const loaded = useLoad<ClientDetails>(clientId === '' ? undefined : pathOf(''));
  const client = loaded.data;
  const kick = ({ serverReference }: Values) =>
    request('POST', pathOf('/kick'), serverReference ? { serverReference } : {}).then(loaded.reload);
  const endSession = () => request('DELETE', pathOf('/session')).then(loaded.reload);
  const title = (
    <>
      <Name text={clientId} /> {client && <ClientState client={client} />}
    </>
  );
  return (
    <>
      <Heading title={title} about={<a href={linkTo('clients', { tenant })}>All clients</a>}>
        <a class="button" href={linkTo('trace', { by: 'clientId', text: clientId, tenant })}>
          Trace
        </a>
        {mayChange && client?.connected && (
          <Confirm action="Kick" question="Disconnect this client?" onSubmit={kick}>
            <p>Its will is published, and a persistent session stays. It may connect again.</p>
            <Input
              label="Server to use instead (optional, MQTT 5)"
              name="serverReference"
              placeholder="host:port"
            />
          </Confirm>
        )}
        {mayChange && client && (
          <Confirm action="End session" question="Delete this session?" onSubmit={endSession}>
            <p>The client is disconnected, and its subscriptions and queued messages are deleted.</p>
          </Confirm>
        )}
        {mayChange && (
          <a class="button" href={linkTo('bans', { who: clientId, tenant })}>
            Ban
          </a>
        )}
      </Heading>
      <Explain key={clientId} clientId={clientId} pathOf={pathOf} />
      <Await loaded={loaded}>
        {details => (
          <>
            <div class="columns">
              <ConnectionCard client={details} />
              <SessionCard client={details} />
            </div>
            <Subscriptions clientId={clientId} pathOf={pathOf} />
            <Queue clientId={clientId} pathOf={pathOf} />
          </>
        )}
      </Await>
    </>
  );
}

const TONES: Readonly<Record<Explanation['verdict'], Tone>> = {
  yes: 'good',
  later: 'accent',
  maybe: 'warn',
  no: 'bad',
};

function Explain({ pathOf }: ClientProps): VNode {
  const [answer, setAnswer] = useState<Explanation | undefined>(undefined);
  const ask = async (values: Values) => {
    setAnswer(undefined);
    setAnswer(await request<Explanation>('GET', pathOf('/explain', values)));
  };
  return (
    <Card title="Would this client get a message?">
      <Form action="Explain" onSubmit={ask}>
        <Input label="Topic" name="topic" placeholder="home/lamp" required />
        <QosSelect />
        <Input label="Payload bytes (optional)" name="payloadBytes" type="number" />
      </Form>
      {answer && (
        <Notice tone={TONES[answer.verdict]}>
          <strong>{visible(answer.summary)}</strong>
          <ul>
            {answer.facts.map(fact => (
              <li key={fact}>{visible(fact)}</li>
            ))}
          </ul>
          {answer.remedy && <p>{visible(answer.remedy)}</p>}
        </Notice>
      )}
    </Card>
  );
}

function trafficText({ messages, bytes, dropped }: Traffic): string {
  const text = `${plural(messages[0] + messages[1] + messages[2], 'message')}, ${size(bytes)}`;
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
  const kept =
    expirySeconds === FOR_EVER ? 'for ever' : `for ${duration(expirySeconds * 1000)} after a disconnect`;
  return (
    <Card title="Session">
      <Facts
        facts={{
          Tenant: <Name text={client.tenant} />,
          Kept: client.persistent ? kept : 'until the connection ends',
          Expires: expiresAtMs === undefined ? undefined : <When atMs={expiresAtMs} />,
          Queued: `${plural(client.queuedMessages, 'message')}, ${size(client.queuedBytes)}`,
          'Dropped from the queue': count(client.queueDropped),
          'In flight': connection && `${count(connection.inflight)} of ${count(connection.inflightMax)}`,
          'Unread output': connection && size(connection.unsentBytes),
          'Last disconnect': last && (
            <>
              <When atMs={last.atMs} />: {visible(last.reason)}
            </>
          ),
        }}
      />
    </Card>
  );
}

function optionsOf({ noLocal, retainAsPublished, subscriptionId }: Subscription): string {
  const options = [
    noLocal && 'no local',
    retainAsPublished && 'retain as published',
    subscriptionId && `id ${subscriptionId}`,
  ];
  return options.filter(Boolean).join(', ');
}

function Subscriptions({ clientId, pathOf }: ClientProps): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages<Subscription>(withQuery('/api/v1/subscriptions', { clientId, tenant }), PER_PAGE);
  const change = async (route: string, body: object) => {
    const { results } = await request<{ results: FilterResult[] }>('POST', pathOf(route), body);
    if (results[0]!.reasonCode >= 0x80) throw new Error(`the broker refused it: ${results[0]!.reason}`);
    paged.reload();
  };
  const subscribe = ({ filter, qos }: Values) =>
    change('/subscribe', { subscriptions: [{ filter, qos: Number(qos) }] });
  const unsubscribe = ({ filter }: Subscription) => (
    <Confirm
      action="Unsubscribe"
      question="Remove this subscription?"
      onSubmit={() => change('/unsubscribe', { filters: [filter] })}
    >
      <p>
        The client stops getting <Name text={filter} />, and is not told.
      </p>
    </Confirm>
  );
  return (
    <Card title="Subscriptions">
      <PagedTable
        paged={paged}
        keyOf={({ filter }) => filter}
        columns={[
          { title: 'Filter', cell: ({ filter }) => <Name text={filter} /> },
          { title: 'QoS', cell: ({ qos }) => qos },
          { title: 'Options', cell: optionsOf, isOptional: true },
          mayChange && { title: '', cell: unsubscribe },
        ]}
        empty={
          <Empty title="The client has no subscriptions">It gets no messages until it subscribes.</Empty>
        }
      />
      {mayChange && (
        <Form action="Subscribe for the client" onSubmit={subscribe}>
          <Input label="Filter" name="filter" placeholder="home/#" required />
          <QosSelect />
        </Form>
      )}
    </Card>
  );
}

function Queue({ pathOf }: ClientProps): VNode {
  const paged = usePages<MessageView>(pathOf('/queue'), PER_PAGE);
  return (
    <Card title="Queued messages">
      <PagedTable
        paged={paged}
        keyOf={(_, index) => index}
        columns={[
          { title: 'Topic', cell: ({ topic }) => <Name text={topic} /> },
          { title: 'Payload', cell: message => <PayloadPreview payload={payloadOf(message)} /> },
          { title: 'QoS', cell: ({ qos }) => qos, isOptional: true },
          {
            title: 'Published',
            cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} />,
            isOptional: true,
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
