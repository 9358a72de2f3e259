import type { VNode } from 'preact';
import { NEVER, usePages } from '../loading.js';
import { type PageProps, useHasSeveralNodes, useSession } from '../session.js';
import { Card, Empty, Heading, Link } from '../widgets/layout.js';
import { queryOf, SearchBy } from '../widgets/search.js';
import { keyOfSubscription, SUBSCRIPTION, type SubscriptionRow } from '../widgets/subscriptions.js';
import { PagedTable, useTenantColumn } from '../widgets/table.js';

const PER_PAGE = 50;
const CONDITIONS = {
  topic: { label: 'Matches the topic', example: 'home/lamp/state' },
  filter: { label: 'Filter is', example: 'home/+/state' },
  clientId: { label: 'Client id is', example: 'sensor-17' },
  group: { label: 'Shared group is', example: 'workers' },
  node: { label: 'Node is', example: 'the name of a node' },
};

export function SubscriptionsPage({ params: { by = 'topic', text = '' } }: PageProps): VNode {
  const { tenant } = useSession();
  const query = { ...queryOf(CONDITIONS, by, text), tenant };
  const paged = usePages('GET /api/v1/subscriptions', query, PER_PAGE, NEVER);
  const empty =
    text === '' ? (
      <Empty title="There are no subscriptions">
        Subscribe with the <Link to="try">MQTT client</Link>, or on the page of a client.
      </Empty>
    ) : (
      <Empty title="No subscription matches">The text must be whole and exact, also in its case.</Empty>
    );
  return (
    <>
      <Heading
        title="Subscriptions"
        about="The filters of connected clients and of stored sessions, on all nodes."
      />
      <Card>
        <SearchBy conditions={CONDITIONS} values={{ by, text }}>
          <PagedTable<SubscriptionRow>
            paged={paged}
            keyOf={keyOfSubscription}
            columns={[
              SUBSCRIPTION.filter,
              SUBSCRIPTION.client,
              useTenantColumn(),
              SUBSCRIPTION.qos,
              SUBSCRIPTION.state,
              useHasSeveralNodes() && { title: 'Node', cell: ({ node }) => node, isOptional: true },
              SUBSCRIPTION.options,
            ]}
            empty={empty}
          />
        </SearchBy>
      </Card>
    </>
  );
}
