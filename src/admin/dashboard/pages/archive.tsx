import type { VNode } from 'preact';
import { localText } from '../../../common/base/io/date-text.js';
import { parseTime } from '../../../integrations/archive/io/typed-times.js';
import {
  type FixedSearch,
  forAddress,
  isInUse,
  lastNight,
  listOf,
  PERIODS,
  useArchive,
  useFixedSearch,
} from '../archive-search.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { timeForField } from '../values/times.js';
import { ArchivedMessages } from '../widgets/archive.js';
import { ArchiveChart } from '../widgets/archive-chart.js';
import { Input, Select } from '../widgets/forms.js';
import { Await, Card, EmptyCard, Heading, Name, ReadAt } from '../widgets/layout.js';
import { Search } from '../widgets/search.js';
import { Export } from './archive-export.js';
import { Recording, Settings } from './archive-settings.js';

const PER_PAGE = 25;
/** Only the settings and sizes are refreshed, which the nodes have in memory. */
const REFRESH_MS = 10_000;
const PRESETS = Object.fromEntries(Object.entries(PERIODS).map(([from, label]) => [label, { from, to: '' }]));

/** The parameter `of` names another tenant than the chosen one. */
export function ArchivePage({ params: { of, filter, clientId, from, to, order } }: PageProps): VNode {
  const chosen = useOneTenant();
  const tenant = of ?? chosen;
  const conditions = { filter, clientId, from, to, order: order === 'oldest' ? order : 'newest' } as const;
  const loaded = useArchive(tenant, REFRESH_MS);
  const archive = loaded.data;
  const fixed = useFixedSearch({ tenant, ...conditions });
  const night = lastNight(archive?.nowMs ?? 0);
  const about = [
    'The messages that clients have published',
    of && [' in the tenant ', <Name key="of" text={of} />],
    '.',
  ];
  const hint = (
    <>
      A time is an age such as <code>12h</code> or <code>7d</code>, or a local date such as{' '}
      <code>{night.from}</code>.
    </>
  );
  return (
    <>
      <Heading title="Archive" about={about}>
        {useSession().mayChange && archive && archive.source !== 'file' && <Settings archive={archive} />}
      </Heading>
      {archive && !isInUse(archive) && (
        <EmptyCard title="The archive is off">
          After an administrator has started the recording, this page finds past messages by topic, client id
          and time.
        </EmptyCard>
      )}
      {archive && isInUse(archive) && (
        <Search
          values={{ ...conditions, from: timeForField(from), to: timeForField(to) }}
          forAddress={forAddress}
          fields={<Fields />}
          presets={{ ...PRESETS, 'Last night': night }}
          hint={hint}
          isCard
        >
          <Await loaded={fixed}>
            {one => <Results key={listOf(one)} search={one} readAt={<ReadAt loaded={fixed} />} />}
          </Await>
        </Search>
      )}
      <Recording loaded={loaded} />
    </>
  );
}

function Results({ search, readAt }: { readonly search: FixedSearch; readonly readAt: VNode }): VNode {
  const { filter, range } = search;
  const end = localText(range.toMs);
  const times = range.fromMs === 0 ? `Before ${end}` : `${localText(range.fromMs)} to ${end}`;
  return (
    <>
      {filter !== undefined && !/[#+]/.test(filter) && (
        <Card title="Chart of the topic" aside={<Name text={filter} />}>
          <ArchiveChart search={search} />
        </Card>
      )}
      <Card title="Messages" aside={readAt}>
        <p class="muted">{times}</p>
        <Export search={search} />
        <ArchivedMessages search={search} perPage={PER_PAGE} />
      </Card>
    </>
  );
}

function Fields(): VNode {
  return (
    <>
      <Input label="Topic filter" name="filter" blanks="ask" placeholder="all topics" />
      <Input label="Client id" name="clientId" blanks="ask" placeholder="all clients" />
      <Input label="From" name="from" class="grow date" placeholder="any time" check={parseTime} />
      <Input label="To" name="to" class="grow date" placeholder="now" check={parseTime} />
      <Select label="Order" name="order" options={{ newest: 'Newest first', oldest: 'Oldest first' }} />
    </>
  );
}
