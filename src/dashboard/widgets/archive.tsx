/** The list and the chart of archived messages, each with its gaps. Neither is refreshed by itself, because a search is costly. */
import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import type { ResultOf } from '../../api/calls.js';
import type { ArchivedMessage, ClusterGap, GapReason } from '../../archive/archive.js';
import { localText } from '../../archive/io/dates.js';
import { inWholeSeconds } from '../../archive/joined-gaps.js';
import { collectPages, type MessagePage } from '../../archive/pages.js';
import type { Point } from '../../archive/series.js';
import { gapLine } from '../../archive/words.js';
import { type ArchiveSearch, rangeOf, readerOf, useSearchPlace } from '../archive-search.js';
import { NEVER, useLoadWith, usePagesWith } from '../loading.js';
import { read } from '../requests.js';
import { useHasSeveralNodes } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { plural, precise, visible } from '../values/format.js';
import { defaultPath, pathLabel } from '../values/json.js';
import { Chart, TEAL } from './chart.js';
import { Select } from './forms.js';
import { Await, ClientLink, Empty, Facts, Link, Name } from './layout.js';
import { Payload, PayloadPreview } from './payload.js';
import { PagedTable } from './table.js';

/** A list gets this much of each payload. An export has the whole. */
const PAYLOAD_BYTES_MAX = 8 * 1024;
/** The route of a chart reads files for at most this long. */
const SERIES_WAIT_MS = 15_000;
const PERIODS = { '1h': 'Last hour', '1d': 'Last day', '7d': 'Last week' };
/** These gaps follow from the settings, so they are no warning. */
const EXPECTED: readonly GapReason[] = ['not-recording', 'other-topics', 'deleted'];

export function Gaps(props: { readonly gaps: readonly ClusterGap[]; readonly title: string }): VNode | null {
  const { gaps, title } = props;
  const namesNodes = useHasSeveralNodes();
  if (gaps.length === 0) return null;
  const isExpected = ({ reason }: ClusterGap) => EXPECTED.includes(reason);
  const lines = inWholeSeconds(gaps)
    .toSorted((one, other) => Number(isExpected(one)) - Number(isExpected(other)))
    .map(gap => gapLine(namesNodes || !isExpected(gap) ? gap : { ...gap, nodes: [] }, localText));
  return (
    <div class={gaps.every(isExpected) ? 'gaps muted' : 'gaps notice warn'} role="status">
      <strong>{title}</strong>
      <ul>
        {lines.map(line => (
          <li key={line}>{visible(line)}</li>
        ))}
      </ul>
    </div>
  );
}

export function ArchivedMessages(props: { readonly search: ArchiveSearch; readonly perPage: number }): VNode {
  const { search, perPage } = props;
  const { tenant, filter, clientId, from, to, order } = search;
  const placeOf = useSearchPlace(tenant);
  const paged = usePagesWith(JSON.stringify(['archive', search]), perPage, NEVER, async (cursor, signal) => {
    const query = { tenant, filter, clientId, order, ...rangeOf(search), payloadBytesMax: PAYLOAD_BYTES_MAX };
    return collectPages(readerOf(query, signal), { limit: perPage, cursor });
  });
  const topicCell = ({ topic }: ArchivedMessage) => (
    <Link {...placeOf({ filter: topic, from, to })}>
      <Name text={topic} />
    </Link>
  );
  const clientCell = ({ clientid }: ArchivedMessage) =>
    clientid === null ? <span class="muted">API</span> : <ClientLink clientId={clientid} tenant={tenant} />;
  return (
    <PagedTable
      paged={paged}
      notice={<Gaps gaps={paged.data?.gaps ?? []} title="Messages may be missing" />}
      keyOf={({ id }) => id}
      columns={[
        { title: 'Time', cell: ({ timestamp }) => <time>{localText(timestamp)}</time> },
        { title: 'Topic', cell: topicCell, isNeededBy: ({ topic }) => topic !== filter },
        clientId === undefined && { title: 'From', cell: clientCell },
        { title: 'Payload', cell: message => <Contents message={message} /> },
      ]}
      empty={paged.data && <NoMessages search={search} page={paged.data} isFirst={paged.skipped === 0} />}
    />
  );
}

/** Renders the beginning of a payload, which unfolds to the whole message. */
function Contents({ message }: { readonly message: ArchivedMessage }): VNode {
  const [isOpen, setOpen] = useState(false);
  const payload = payloadOf(message);
  const { qos, retain, username, properties } = message;
  const facts = {
    QoS: `${qos}${retain ? ', retained' : ''}`,
    User: username === null ? undefined : <Name text={username} />,
    Properties: Object.keys(properties).length === 0 ? undefined : <Name text={JSON.stringify(properties)} />,
  };
  return (
    <details class="decoded archived" onToggle={event => setOpen(event.currentTarget.open)}>
      <summary>
        <PayloadPreview payload={payload} />
      </summary>
      {isOpen && <Payload payload={payload} />}
      {isOpen && <Facts facts={facts} />}
    </details>
  );
}

function NoMessages(props: {
  readonly search: ArchiveSearch;
  readonly page: MessagePage;
  readonly isFirst: boolean;
}): VNode {
  const { tenant, ...conditions } = props.search;
  const placeOf = useSearchPlace(tenant);
  const below = conditions.filter?.endsWith('#') === false && `${conditions.filter.replace(/\/$/, '')}/#`;
  return (
    <Empty title={`The archive has no ${props.isFirst ? 'such' : 'further'} message`}>
      {props.page.gaps.length > 0
        ? 'Messages may still have been published during the times above. '
        : 'It has no gap in this time. '}
      {below && props.isFirst && (
        <Link {...placeOf({ ...conditions, filter: below })}>
          Search for <Name text={below} />
        </Link>
      )}
    </Empty>
  );
}

/** Renders the numbers of the topic in `search.filter`. The time of the search, if it has a beginning, is the first choice. */
export function ArchiveChart({ search }: { readonly search: ArchiveSearch }): VNode {
  const { tenant, filter: topic = '' } = search;
  const periods = search.from === undefined ? PERIODS : { search: 'Searched time', ...PERIODS };
  const [period, setPeriod] = useState(search.from === undefined ? '1d' : 'search');
  const [chosen, choose] = useState('');
  const loaded = useLoadWith(JSON.stringify([search, period]), NEVER, async signal => {
    const range = rangeOf(period === 'search' ? search : { from: period });
    return read('GET /api/v1/archive/series', { tenant, topic, ...range }, signal, SERIES_WAIT_MS);
  });
  const paths = loaded.data?.series.map(({ path }) => path) ?? [];
  const path = paths.includes(chosen) ? chosen : defaultPath(paths);
  return (
    <>
      <div class="inline">
        {paths.length > 1 && (
          <Select
            label="Number"
            name="number"
            value={path}
            options={paths.map(one => [one, pathLabel(one)] as const)}
            onChange={choose}
          />
        )}
        <span class="tabs">
          {Object.entries(periods).map(([one, label]) => (
            <button key={one} type="button" aria-pressed={one === period} onClick={() => setPeriod(one)}>
              {label}
            </button>
          ))}
        </span>
      </div>
      <Await loaded={loaded}>
        {chart => (
          <>
            {path === undefined ? (
              <p class="muted">
                There is no chart, because the archive has {plural(chart.messages, 'message')} in this time
                {chart.messages > 0 && ', and no number in them'}.
              </p>
            ) : (
              <Numbers key={`${path} ${loaded.atMs}`} chart={chart} path={path} />
            )}
            <Gaps gaps={chart.gaps} title={`Values may be missing${path ? ' in the shaded times' : ''}`} />
          </>
        )}
      </Await>
    </>
  );
}

function Numbers(props: {
  readonly chart: ResultOf<'GET /api/v1/archive/series'>;
  readonly path: string;
}): VNode {
  const { chart, path } = props;
  const { points } = chart.series.find(one => one.path === path)!;
  const { atMs, values } = useMemo(() => lineOf(points, chart.gaps), [points]);
  const numbers = points.map(([, value]) => value);
  return (
    <div>
      <Chart
        label={`Archived values of ${pathLabel(path)}`}
        atMs={atMs}
        lines={[{ label: pathLabel(path), values, colour: TEAL }]}
        format={precise}
        range={chart}
        gaps={chart.gaps}
        isMeasured
      />
      <p class="muted">
        {plural(chart.messages, 'message')}, with values from {precise(Math.min(...numbers))} to{' '}
        {precise(Math.max(...numbers))}
      </p>
    </div>
  );
}

/** Interrupts the line at each gap that lies between two points, because it would suggest values there. */
function lineOf(points: readonly Point[], gaps: readonly ClusterGap[]) {
  const breaksMs = gaps
    .filter(
      ({ fromMs, toMs }) =>
        points.findIndex(([atMs]) => atMs >= fromMs) > 0 &&
        !points.some(([atMs]) => atMs >= fromMs && atMs < toMs),
    )
    .map(({ fromMs }) => fromMs);
  const all = [...points, ...breaksMs.map(atMs => [atMs, null] as const)].sort(
    ([one], [other]) => one - other,
  );
  return { atMs: all.map(([atMs]) => atMs), values: all.map(([, value]) => value) };
}
