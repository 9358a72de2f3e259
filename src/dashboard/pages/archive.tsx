import type { VNode } from 'preact';
import { parseTime } from '../../archive/io/typed-times.js';
import { localText } from '../../base/io/date-text.js';
import {
  type ArchiveSearch,
  conditionsOf,
  type FixedSearch,
  isInUse,
  lastNight,
  listOf,
  PERIODS,
  useArchive,
  useFixedSearch,
  useSearchPlace,
} from '../archive-search.js';
import { goTo, linkTo } from '../location.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { ArchivedMessages } from '../widgets/archive.js';
import { ArchiveChart } from '../widgets/archive-chart.js';
import { Form, Input, Select, type Values } from '../widgets/forms.js';
import { Await, Card, Empty, Heading, Link, Name } from '../widgets/layout.js';
import { Export } from './archive-export.js';
import { Recording, Settings } from './archive-settings.js';

const PER_PAGE = 25;
/** Only the settings and sizes are refreshed, which the nodes have in memory. */
const REFRESH_MS = 10_000;

/** The parameter `of` names another tenant than the chosen one. */
export function ArchivePage({ params: { of, filter, clientId, from, to, order } }: PageProps): VNode {
  const chosen = useOneTenant();
  const tenant = of ?? chosen;
  const search: ArchiveSearch = {
    tenant,
    filter,
    clientId,
    from,
    to,
    order: order === 'oldest' ? order : undefined,
  };
  const loaded = useArchive(tenant, REFRESH_MS);
  const archive = loaded.data;
  const fixed = useFixedSearch(search);
  const onChange = () => {
    loaded.reload();
    fixed.reload();
  };
  const about = (
    <>
      The messages that clients have published
      {of === undefined ? (
        ''
      ) : (
        <>
          {' '}
          in the tenant <Name text={of} />
        </>
      )}
      .
    </>
  );
  return (
    <>
      <Heading title="Archive" about={about}>
        {useSession().mayChange && archive && archive.source !== 'file' && (
          <Settings archive={archive} onChange={onChange} />
        )}
      </Heading>
      {archive && !isInUse(archive) && (
        <Card>
          <Empty title="The archive is off">
            After an administrator has started the recording, this page finds past messages by topic, client
            id and time.
          </Empty>
        </Card>
      )}
      {archive && isInUse(archive) && (
        <>
          <Card>
            <SearchFields search={search} nowMs={archive.nowMs} onRepeat={onChange} />
          </Card>
          <Await loaded={fixed}>{one => <Results key={listOf(one)} search={one} />}</Await>
        </>
      )}
      <Recording loaded={loaded} onChange={onChange} />
    </>
  );
}

function Results({ search }: { readonly search: FixedSearch }): VNode {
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
      <Card title="Messages" aside={<span class="muted">{times}</span>}>
        <Export search={search} />
        <ArchivedMessages search={search} perPage={PER_PAGE} />
      </Card>
    </>
  );
}

function SearchFields(props: {
  readonly search: ArchiveSearch;
  readonly nowMs: number;
  readonly onRepeat: () => void;
}): VNode {
  const { tenant, ...conditions } = props.search;
  const { filter, clientId, from, to, order = 'newest' } = conditions;
  const placeOf = useSearchPlace(tenant);
  const night = lastNight(props.nowMs);
  const submit = (values: Values) => {
    const place = placeOf({ ...values, order: values.order === 'oldest' ? 'oldest' : undefined });
    goTo(place.to, place.params);
    // The address may have had the same conditions in another spelling.
    const linkOf = ({ params }: typeof place) => linkTo('', { ...conditionsOf(params) });
    if (linkOf(place) === linkOf(placeOf(conditions))) props.onRepeat();
  };
  return (
    <>
      <Form action="Search" onSubmit={submit}>
        <Input label="Topic filter" name="filter" blanks="ask" value={filter} placeholder="all topics" />
        <Input label="Client id" name="clientId" blanks="ask" value={clientId} placeholder="all clients" />
        <Input label="From" name="from" value={from} placeholder="any time" check={parseTime} />
        <Input label="To" name="to" value={to} placeholder="now" check={parseTime} />
        <Select
          label="Order"
          name="order"
          value={order}
          options={{ newest: 'Newest first', oldest: 'Oldest first' }}
        />
      </Form>
      <p class="muted">
        A time is an age such as <code>12h</code> or <code>7d</code>, or a local date such as{' '}
        <code>{night.from}</code>.{' '}
        {Object.entries(PERIODS).map(([age, label]) => [
          <Link key={age} {...placeOf({ ...conditions, from: age, to: undefined })}>
            {label}
          </Link>,
          ' · ',
        ])}
        <Link {...placeOf({ ...conditions, ...night })}>Last night</Link>
      </p>
    </>
  );
}
