import type { VNode } from 'preact';
import { useLayoutEffect, useState } from 'preact/hooks';
import { countItems } from '../../api/calls.js';
import { NEVER, usePages } from '../loading.js';
import { goTo } from '../location.js';
import { call, read } from '../requests.js';
import { DEFAULT_TENANT, type PageProps, useOneTenant, useSession } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { plural, size } from '../values/format.js';
import { Deletion } from '../widgets/deletion.js';
import { Form, Input } from '../widgets/forms.js';
import { Card, Empty, Heading, Link, Name, When } from '../widgets/layout.js';
import { PayloadPreview } from '../widgets/payload.js';
import { PagedTable } from '../widgets/table.js';

const PER_PAGE = 50;
const EXAMPLES_MAX = 5;

const topicCell = ({ topic }: { readonly topic: string }) => (
  <Link to="topics" params={{ topic }}>
    <Name text={topic} />
  </Link>
);

export function RetainedPage({ params: { filter = '#' } }: PageProps): VNode {
  const { mayChange } = useSession();
  const tenant = useOneTenant();
  const paged = usePages('GET /api/v1/retained', { filter, tenant }, PER_PAGE, NEVER);
  const search = (values: object) => {
    goTo('retained', { ...values });
    paged.reload();
  };
  const [typed, setTyped] = useState(filter);
  useLayoutEffect(() => setTyped(filter), [filter]);
  return (
    <>
      <Heading
        title="Retained messages"
        about="The last retained message of each topic, which new subscribers get at once."
      >
        {mayChange && typed !== '' && paged.data?.items[0] && (
          <RetainedDeletion
            action="Delete all that match"
            filter={typed}
            onDeleted={() => search({ filter: typed })}
          />
        )}
      </Heading>
      <Card>
        <Form action="Search" onSubmit={search}>
          <Input
            label="Topic filter"
            name="filter"
            value={filter}
            onInput={text => setTyped(text.trim())}
            required
          />
        </Form>
        <PagedTable
          paged={paged}
          keyOf={({ topic }) => topic}
          columns={[
            { title: 'Topic', cell: topicCell },
            { title: 'Payload', cell: message => <PayloadPreview payload={payloadOf(message)} /> },
            {
              title: 'Size',
              cell: ({ payloadBytes }) => size(payloadBytes),
              isNumber: true,
              isOptional: true,
            },
            { title: 'QoS', cell: ({ qos }) => String(qos), isNumber: true, isOptional: true },
            { title: 'Published', cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} /> },
            mayChange && {
              title: '',
              cell: ({ topic }) => (
                <RetainedDeletion action="Delete" filter={topic} onDeleted={paged.reload} />
              ),
            },
          ]}
          empty={
            <Empty title="No retained message matches">
              A filter matches whole levels, and its wildcards are <code>+</code> and <code>#</code>, as in{' '}
              <code>home/+/state</code>. The page <Link to="topics">Topics</Link> can publish a message.
            </Empty>
          }
        />
        {/^[#+]/.test(filter) && <HiddenTopics />}
      </Card>
    </>
  );
}

function HiddenTopics(): VNode {
  const { caller } = useSession();
  return (
    <p class="muted">
      This filter leaves out the topics that begin with <code>$</code>
      {useOneTenant() === DEFAULT_TENANT && caller.tenant === undefined && (
        <>
          , such as{' '}
          <Link to="retained" params={{ filter: '$SYS/#' }}>
            $SYS/#
          </Link>
        </>
      )}
      .
    </p>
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
  const count = async (signal: AbortSignal) => {
    const examples: string[] = [];
    const messages = await countItems(async page => {
      const found = await read(
        'GET /api/v1/retained',
        { ...page, filter, tenant, payloadBytesMax: 0 },
        signal,
      );
      examples.push(...found.items.slice(0, EXAMPLES_MAX - examples.length).map(({ topic }) => topic));
      return found;
    });
    return { messages, examples };
  };
  return (
    <Deletion
      action={action}
      title={
        <>
          Delete <Name text={filter} /> for good?
        </>
      }
      tenant={tenant}
      target={filter}
      count={count}
      onSubmit={remove}
    >
      {({ messages, examples }) => (
        <>
          <p>
            This deletes <strong>{plural(messages, 'retained message')}</strong>. Subscribers are not told.
          </p>
          <div>
            {examples.map(topic => (
              <div key={topic}>
                <Name text={topic} />
              </div>
            ))}
            {messages > examples.length && (
              <div class="muted">and {plural(messages - examples.length, 'other')}</div>
            )}
          </div>
        </>
      )}
    </Deletion>
  );
}
