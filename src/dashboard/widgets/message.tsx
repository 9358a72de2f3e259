import type { VNode } from 'preact';
import type { MessageView, Subscription } from '../../clients/clients.js';
import { duration } from '../format.js';
import { usePages } from '../loading.js';
import { withQuery } from '../requests.js';
import { useSession } from '../session.js';
import { Badge, Card, ClientLink, Empty, Facts, Name, When } from './layout.js';
import { Payload, payloadOf } from './payload.js';
import { PagedTable } from './table.js';

/** Renders a stored message with its properties. */
export function Message({ message }: { readonly message: MessageView }): VNode {
  const { contentType, responseTopic, messageExpiryInterval, userProperties } = message.properties;
  const named = (text: string | undefined) => (text === undefined ? undefined : <Name text={text} />);
  return (
    <>
      <Payload payload={payloadOf(message)} />
      <Facts
        facts={{
          Published: <When atMs={message.publishedAtMs} />,
          QoS: message.qos,
          Expires:
            messageExpiryInterval === undefined ? undefined : `in ${duration(messageExpiryInterval * 1000)}`,
          'Content type': named(contentType),
          'Response topic': named(responseTopic),
          'User properties': named(
            userProperties?.map(([name, value]) => `${name}: ${value}`).join(', ') || undefined,
          ),
        }}
      />
    </>
  );
}

const RECEIVERS_PER_PAGE = 8;

function stateOf({ denied, connected }: Subscription): VNode {
  if (denied) return <Badge tone="bad">denied</Badge>;
  return connected ? <Badge tone="good">connected</Badge> : <Badge tone="plain">offline</Badge>;
}

/** Renders the subscriptions that match a topic. */
export function Receivers({ topic }: { readonly topic: string }): VNode {
  const { tenant } = useSession();
  const path = withQuery('/api/v1/receivers', { topic, tenant });
  const paged = usePages<Subscription>(path, RECEIVERS_PER_PAGE, Number.POSITIVE_INFINITY);
  return (
    <Card title="Receivers">
      <PagedTable
        paged={paged}
        keyOf={(_, index) => index}
        columns={[
          { title: 'Client', cell: row => <ClientLink clientId={row.clientId} tenant={row.tenant} /> },
          { title: 'Filter', cell: ({ filter }) => <Name text={filter} /> },
          { title: 'State', cell: stateOf },
        ]}
        empty={
          <Empty title="No client subscribes to this topic">
            If one should, open its page and use Explain.
          </Empty>
        }
      />
    </Card>
  );
}
