import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { amountText } from '../../../common/base/units.js';
import type { ItemOf } from '../../api/calls.js';
import { NEVER, type Paged, usePages } from '../loading.js';
import { refine } from '../location.js';
import { call } from '../requests.js';
import { DEFAULT_TENANT, type PageProps, useOneTenant, useSession } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { size } from '../values/format.js';
import { DownloadButton } from '../widgets/download.js';
import { Input, Select, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, Link, NameLink, When } from '../widgets/layout.js';
import { PayloadPreview, WillMark } from '../widgets/payload.js';
import { Search } from '../widgets/search.js';
import { PagedTable } from '../widgets/table.js';
import { RetainedDeletion } from './retained-deletion.js';

const PER_PAGE = 50;
const AGES_SECONDS = [3_600, ...[1, 7, 30, 90, 365].map(days => days * 86_400)];

const topicCell = ({ topic }: { readonly topic: string }) => (
  <NameLink to="topics" params={{ topic }} text={topic} />
);

const payloadCell = (message: ItemOf<'GET /api/v1/retained'>) => (
  <>
    {message.isWill && <WillMark />} <PayloadPreview payload={payloadOf(message)} />
  </>
);

/** The address may name another age than the usual ones. */
function ageOptions(chosen: number | undefined): (readonly [string, string])[] {
  const ages = [...new Set(AGES_SECONDS.concat(chosen ?? []))].sort((one, other) => one - other);
  return [['', 'Any age'], ...ages.map(age => [String(age), amountText(age, 'seconds')] as const)];
}

const secondsOf = (age: string) => (age === '' ? undefined : Number(age));

export function RetainedPage({ params: { filter = '#', olderThan = '' } }: PageProps): VNode {
  const { mayChange } = useSession();
  const olderThanSeconds = secondsOf(olderThan);
  const paged = usePages(
    olderThanSeconds === undefined ? 'GET /api/v1/retained' : 'GET /api/v1/retained/stale',
    { filter, olderThanSeconds, tenant: useOneTenant() },
    PER_PAGE,
    NEVER,
  );
  // A deletion takes the conditions that the fields show, even before a search.
  const [entered, setEntered] = useState<Values>({});
  // A topic may end with a blank, but no filter has one behind a wildcard.
  const typed = {
    filter: entered.filter?.replace(/([#+])\s+$/, '$1') ?? '',
    olderThan: entered.olderThan ?? '',
  };
  const fields = (
    <>
      <Input label="Topic filter" name="filter" blanks="ask" required />
      <Select label="Older than" name="olderThan" options={ageOptions(olderThanSeconds)} />
    </>
  );
  return (
    <>
      <Heading
        title="Retained messages"
        about="The last retained message of each topic, which new subscribers get at once."
      >
        {mayChange && typed.filter !== '' && paged.data?.items[0] && (
          <RetainedDeletion
            action="Delete all that match"
            filter={typed.filter}
            olderThanSeconds={secondsOf(typed.olderThan)}
            onDeleted={() => refine(typed)}
          />
        )}
      </Heading>
      <Card>
        <Search
          values={{ filter, olderThan: olderThanSeconds?.toString() }}
          fields={fields}
          onEdit={setEntered}
        >
          <Messages paged={paged} olderThanSeconds={olderThanSeconds} />
          {/^[#+]/.test(filter) && <HiddenTopics />}
        </Search>
      </Card>
    </>
  );
}

function Messages(props: {
  readonly paged: Paged<ItemOf<'GET /api/v1/retained'>>;
  readonly olderThanSeconds: number | undefined;
}): VNode {
  const { paged, olderThanSeconds } = props;
  const { mayChange } = useSession();
  const tenant = useOneTenant();
  const actions = ({ topic }: { readonly topic: string }) => (
    <>
      <DownloadButton
        topic={topic}
        read={async () => payloadOf(await call('GET /api/v1/retained/message', { topic, tenant })).bytes}
      />
      {mayChange && <RetainedDeletion action="Delete" filter={topic} olderThanSeconds={olderThanSeconds} />}
    </>
  );
  return (
    <PagedTable
      paged={paged}
      keyOf={({ topic }) => topic}
      columns={[
        { title: 'Topic', cell: topicCell },
        { title: 'Payload', cell: payloadCell },
        { title: 'Size', cell: ({ payloadBytes }) => size(payloadBytes), isNumber: true, isOptional: true },
        { title: 'QoS', cell: ({ qos }) => String(qos), isNumber: true, isOptional: true },
        { title: 'Published', cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} /> },
        { title: '', cell: actions },
      ]}
      empty={
        <Empty title="No retained message matches">
          {olderThanSeconds !== undefined && 'A lower age may find some. '}A filter matches whole levels, and
          its wildcards are <code>+</code> and <code>#</code>, as in <code>home/+/state</code>. The page{' '}
          <Link to="topics">Topics</Link> can publish a message.
        </Empty>
      }
    />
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
