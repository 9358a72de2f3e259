import type { VNode } from 'preact';
import { NEVER, usePages } from '../loading.js';
import { goTo } from '../location.js';
import { call } from '../requests.js';
import { DEFAULT_TENANT, type PageProps, useOneTenant, useSession } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { plural, size } from '../values/format.js';
import { Dialog, Form, Input } from '../widgets/forms.js';
import { Card, Empty, Heading, Link, Name, When } from '../widgets/layout.js';
import { PayloadPreview } from '../widgets/payload.js';
import { PagedTable } from '../widgets/table.js';

const PER_PAGE = 50;

export function RetainedPage({ params: { filter = '#' } }: PageProps): VNode {
  const { mayChange, caller } = useSession();
  const tenant = useOneTenant();
  const paged = usePages('GET /api/v1/retained', { filter, tenant }, PER_PAGE, NEVER);
  const search = (values: object) => {
    goTo('retained', { ...values });
    paged.reload();
  };
  const deletion = (action: string, matching: string) => (
    <RetainedDeletion action={action} filter={matching} onDeleted={paged.reload} />
  );
  const link = ({ topic }: { readonly topic: string }) => (
    <Link to="topics" params={{ topic }}>
      <Name text={topic} />
    </Link>
  );
  return (
    <>
      <Heading
        title="Retained messages"
        about="The last retained message of each topic, which new subscribers get at once."
      >
        {mayChange && paged.data?.items[0] && deletion('Delete all that match', filter)}
      </Heading>
      <Card>
        <Form action="Search" onSubmit={search}>
          <Input label="Topic filter" name="filter" value={filter} required />
        </Form>
        <PagedTable
          paged={paged}
          keyOf={({ topic }) => topic}
          columns={[
            { title: 'Topic', cell: link },
            { title: 'Payload', cell: message => <PayloadPreview payload={payloadOf(message)} /> },
            {
              title: 'Size',
              cell: ({ payloadBytes }) => size(payloadBytes),
              isNumber: true,
              isOptional: true,
            },
            { title: 'QoS', cell: ({ qos }) => String(qos), isNumber: true, isOptional: true },
            { title: 'Published', cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} /> },
            mayChange && { title: '', cell: ({ topic }) => deletion('Delete', topic) },
          ]}
          empty={
            <Empty title="No retained message matches">
              A filter matches whole levels, and its wildcards are <code>+</code> and <code>#</code>, as in{' '}
              <code>home/+/state</code>. The page <Link to="topics">Topics</Link> can publish a message.
            </Empty>
          }
        />
        {/^[#+]/.test(filter) && (
          <p class="muted">
            This filter leaves out the topics that begin with <code>$</code>
            {tenant === DEFAULT_TENANT && caller.tenant === undefined && (
              <>
                , such as{' '}
                <Link to="retained" params={{ filter: '$SYS/#' }}>
                  $SYS/#
                </Link>
              </>
            )}
            .
          </p>
        )}
      </Card>
    </>
  );
}

export function RetainedDeletion(props: {
  readonly action: string;
  readonly filter: string;
  readonly onDeleted: () => void;
}): VNode {
  const { action, filter, onDeleted } = props;
  const tenant = useOneTenant();
  const remove = async () => {
    const { deleted } = await call('DELETE /api/v1/retained', { filter, tenant });
    onDeleted();
    return `Deleted ${plural(deleted, 'retained message')} of the tenant ${tenant}.`;
  };
  return (
    <Dialog action={action} title="Delete for good?" tenant={tenant} onSubmit={remove} isDangerous>
      <p>
        Every retained message that matches <Name text={filter} /> is deleted. Subscribers are not told.
      </p>
    </Dialog>
  );
}
