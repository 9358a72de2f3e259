/** The chart of the archived messages of one topic. */

import type { VNode } from 'preact';
import { useMemo } from 'preact/hooks';
import type { ClusterGap, TimeRange } from '../../../integrations/archive/archive.js';
import { recordedFromMs } from '../../../integrations/archive/ranges.js';
import type { Point, Series } from '../../../integrations/archive/series.js';
import type { ResultOf } from '../../api/calls.js';
import { conditionsOf, type FixedSearch, timesOf, useSearchPlace } from '../archive-search.js';
import { FIXED, useLoadWith } from '../loading.js';
import { goTo, refine } from '../location.js';
import { read } from '../requests.js';
import { useSession } from '../session.js';
import { count, plural, precise } from '../values/format.js';
import { defaultPath, pathLabel, SWITCH_NOTE } from '../values/json.js';
import { Gaps } from './archive.js';
import { Chart, TEAL } from './chart.js';
import { Select } from './forms.js';
import { Await, Notice } from './layout.js';

/** The route of a chart reads files for at most this long. */
const SERIES_WAIT_MS = 15_000;
/** The node uses at least half of these. */
const BUCKETS = 600;

type Answer = ResultOf<'GET /api/v1/archive/series'>;

/** Renders the numbers of the topic in `search.filter`. */
export function ArchiveChart({ search }: { readonly search: FixedSearch }): VNode {
  const { tenant, filter: topic = '', clientId, range } = search;
  const chosen = useSession().params.number;
  const useAnswer = (isNeeded: boolean, path?: string) =>
    useLoadWith(isNeeded ? JSON.stringify([search, path]) : undefined, FIXED, signal => {
      const query = { tenant, topic, clientId, path, buckets: BUCKETS, ...range };
      return read('GET /api/v1/archive/series', query, signal, SERIES_WAIT_MS);
    });
  const first = useAnswer(true);
  const { paths = [], series = [], hasMorePaths } = first.data ?? {};
  const seriesOf = (path: string | undefined) => series.find(one => one.path === path);
  const varies = (path: string) => new Set(seriesOf(path)?.points.map(([, value]) => value)).size > 1;
  const isFound = chosen !== undefined && (hasMorePaths || paths.includes(chosen));
  const path = isFound ? chosen : defaultPath(paths, varies, one => seriesOf(one)?.messages ?? 0);
  const isFurther = path !== undefined && seriesOf(path) === undefined;
  const further = useAnswer(isFurther, path);
  return (
    <>
      {chosen !== undefined && path !== undefined && !isFound && (
        <Notice tone="warn">
          These messages have no number {pathLabel(chosen)}, so the chart shows {pathLabel(path)}.
        </Notice>
      )}
      {(paths.length > 1 || hasMorePaths) && (
        <div class="inline">
          <Select
            label="Number"
            name="number"
            value={path}
            options={[...new Set(paths.concat(path ?? []))].map(one => [one, pathLabel(one)] as const)}
            onChange={number => refine({ number })}
            hint={
              hasMorePaths && 'The messages have too many fields to offer them all. An export has every one.'
            }
          />
        </div>
      )}
      <Await loaded={isFurther ? further : first}>
        {answer => {
          const shown = answer.series.find(one => one.path === path);
          // The list below names the time before the recording, which the chart leaves out.
          const beginMs = recordedFromMs(answer.fromMs, answer.gaps);
          const gaps = answer.gaps.filter(gap => gap.toMs > beginMs || gap.reason !== 'not-recording');
          return (
            <>
              {shown === undefined ? (
                <p class="muted">
                  There is no chart, because the archive has {plural(answer.messages, 'message')} in this time
                  {answer.messages > 0 && `, and no ${isFound ? 'such ' : ''}number in them`}
                  {answer.wills > 0 && `, apart from ${plural(answer.wills, 'last will')}`}.
                </p>
              ) : (
                <Numbers
                  key={JSON.stringify([search, path])}
                  search={search}
                  answer={answer}
                  series={shown}
                />
              )}
              <Gaps gaps={gaps} title={`Values may be missing${shown ? ' in the shaded times' : ''}`} />
            </>
          );
        }}
      </Await>
    </>
  );
}

function Numbers(props: {
  readonly search: FixedSearch;
  readonly answer: Answer;
  readonly series: Series;
}): VNode {
  const { search, answer, series } = props;
  const { path, points } = series;
  const placeOf = useSearchPlace(search.tenant);
  const { atMs, values } = useMemo(() => lineOf(points, answer.gaps), [points]);
  const numbers = points.map(([, value]) => value);
  const leftOut = answer.messages - answer.wills - series.messages;
  // The time before the recording would squeeze the values to the edge.
  const beginMs = search.from === undefined ? Infinity : recordedFromMs(answer.fromMs, answer.gaps);
  const fromMs = Math.min(beginMs, points[0]![0]);
  const zoom = (range: TimeRange) => {
    const { to, params } = placeOf({ ...conditionsOf(search), ...timesOf(range) });
    goTo(to, params);
  };
  return (
    <div>
      <Chart
        label={`Archived values of ${pathLabel(path)}`}
        atMs={atMs}
        lines={[{ label: pathLabel(path), values, colour: TEAL }]}
        format={precise}
        range={{ fromMs, toMs: answer.toMs }}
        gaps={answer.gaps.filter(({ toMs }) => toMs > fromMs)}
        onZoom={zoom}
        isMeasured
      />
      <p class="muted">
        {plural(answer.messages, 'message')}, with values from {precise(Math.min(...numbers))} to{' '}
        {precise(Math.max(...numbers))}.{' '}
        {leftOut > 0 && (
          <strong>
            The chart leaves out {count(leftOut)} of them, in which this number is missing or cannot be read.{' '}
          </strong>
        )}
        {answer.wills > 0 && `The chart leaves out ${plural(answer.wills, 'last will')}. `}
        {series.hasSwitch && SWITCH_NOTE}Drag across the chart to search a shorter time.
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
