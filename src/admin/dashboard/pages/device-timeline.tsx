/** The timeline on a device's page. It is not refreshed by itself, because a search is costly. */
import type { ComponentChildren, VNode } from 'preact';
import { useState } from 'preact/hooks';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { localText } from '../../../common/base/io/date-text.js';
import {
  type Entry,
  readTimeline,
  type Timeline,
  type TimelineReader,
} from '../../../integrations/archive/timeline.js';
import { foldRoutine, silencesOf } from '../../../integrations/archive/timeline-summary.js';
import {
  disconnectText,
  omissionsOf,
  outcomeText,
  SENT_LABELS,
  summaryOf,
} from '../../../integrations/archive/timeline-words.js';
import { gapLine } from '../../../integrations/archive/words.js';
import {
  type ArchiveState,
  type Conditions,
  type FixedSearch,
  forAddress,
  lastNight,
  readerOf,
  useFixedSearch,
  useSearchPlace,
} from '../archive-search.js';
import { FIXED, type Loaded, useLoadWith } from '../loading.js';
import { refine } from '../location.js';
import { read } from '../requests.js';
import { useHasSeveralNodes, useSession } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { plural, visible } from '../values/format.js';
import { timeForField } from '../values/times.js';
import { Await, Badge, Card, Link, Name, ReadAt, SmallButton, type Tone } from '../widgets/layout.js';
import { PayloadPreview } from '../widgets/payload.js';

const LIMIT = 1000;
const PAYLOAD_BYTES_MAX = 256;
/** A page waits this long for a node that does not answer, and then looks for outcomes. */
const PAGE_WAIT_MS = 20_000;
const STATE_TONES = { delivered: 'good', waiting: 'accent', undelivered: 'bad', unknown: 'warn' } as const;

const PERIODS: Readonly<Record<string, (nowMs: number) => Conditions>> = {
  'Since yesterday': nowMs => ({ from: localText(new Date(nowMs).setHours(-24, 0, 0, 0)).slice(0, 10) }),
  'Last night': lastNight,
  'Last week': () => ({ from: '7d' }),
  'All times': () => ({}),
};

export function DeviceTimeline({
  id,
  archive,
}: {
  readonly id: string;
  readonly archive: ArchiveState;
}): VNode {
  const { tenant, nowMs, filters } = archive;
  const { params } = useSession();
  const timesOf = (name: string) => forAddress(PERIODS[name]!(nowMs));
  const named = Object.keys(PERIODS).find(one => one === params.period) ?? 'Since yesterday';
  // The address has the dates of a period, because its name means others in another time zone or on another day.
  const { from, to } = params.from === undefined ? timesOf(named) : params;
  const period =
    from === timesOf(named).from && to === timesOf(named).to
      ? named
      : `${timeForField(from)} to ${timeForField(to) ?? 'now'}`;
  const limit = Math.max(LIMIT, Number.parseInt(params.entries ?? '', 10) || 0);
  const conditions = { clientId: id, from, to };
  const search = useFixedSearch({ tenant, ...conditions });
  const loaded = useTimeline(search, limit);
  const isDone = loaded.data?.isDone === true;
  const controls = (
    <span class="row">
      <select
        aria-label="Period"
        value={period}
        onChange={({ currentTarget: { value } }) => refine({ period: value, ...timesOf(value) })}
      >
        {[...new Set([...Object.keys(PERIODS), period])].map(name => (
          <option key={name}>{name}</option>
        ))}
      </select>
      <Link {...useSearchPlace(tenant)({ filter: '#', ...conditions })}>Search and export</Link>
      <ReadAt loaded={search} />
    </span>
  );
  const recorded = filters.filter(filter => filter !== EVENTS_FILTER);
  const hasMore = ({ fromMs, messagesFromMs }: Timeline) =>
    Math.max(fromMs, messagesFromMs) > (search.data?.range.fromMs ?? 0);
  return (
    <Card title="Timeline" aside={controls}>
      <Await loaded={loaded}>
        {timeline => (
          <>
            <Entries timeline={timeline} isDone={isDone} />
            <div class="row">
              <p class="gaps muted offer">
                {isDone ? visible(omissionsOf(timeline, recorded).join(' ')) : 'Searching…'}
              </p>
              {isDone && hasMore(timeline) && (
                <SmallButton onClick={() => refine({ entries: String(2 * limit) })}>
                  Show earlier entries
                </SmallButton>
              )}
            </div>
          </>
        )}
      </Await>
    </Card>
  );
}

/** Returns the timeline as far as it has been read. */
function useTimeline(search: Loaded<FixedSearch>, limit: number) {
  const key = search.data && JSON.stringify([search.data, limit]);
  const loaded = useLoadWith<Timeline & { readonly isDone?: true }>(key, FIXED, async (signal, { show }) => {
    const { tenant, clientId = '', range } = search.data!;
    const reader: TimelineReader = {
      events: page =>
        read('GET /api/v1/archive/timeline', { tenant, clientId, ...range, ...page }, signal, PAGE_WAIT_MS),
      messages: part =>
        readerOf({ tenant, clientId, filter: '#', payloadBytesMax: PAYLOAD_BYTES_MAX, ...part }, signal),
    };
    let timeline: Timeline | undefined;
    for await (timeline of readTimeline(reader, range, limit)) show(timeline);
    return { ...timeline!, isDone: true };
  });
  return { ...loaded, error: search.error ?? loaded.error };
}

function Entries({ timeline, isDone }: { readonly timeline: Timeline; readonly isDone: boolean }): VNode {
  const silences = silencesOf(timeline);
  const summary = isDone ? summaryOf(timeline, silences) : [];
  return (
    <>
      {summary.length > 0 && (
        <div class="notice plain" role="status">
          {summary.map(text => (
            <p key={text}>{visible(text)}</p>
          ))}
        </div>
      )}
      <ol class="timeline">
        {foldRoutine(timeline.entries, silences)
          .reverse()
          .map((row, at) =>
            Array.isArray(row) ? <Routine key={at} entries={row} /> : <Row key={at} entry={row} />,
          )}
      </ol>
    </>
  );
}

function Routine({ entries }: { readonly entries: readonly Entry[] }): VNode {
  const [isOpen, setOpen] = useState(false);
  const [connections, messages] = ['connected', 'sent'].map(
    kind => entries.filter(one => one.kind === kind).length,
  );
  const counts = [
    connections && plural(connections, 'normal connection'),
    messages && plural(messages, 'message'),
  ];
  return (
    <li>
      <details onToggle={event => setOpen(event.currentTarget.open)}>
        <summary class="muted">
          {counts.filter(Boolean).join(' and ')}, from {localText(entries[0]!.atMs)} to{' '}
          {localText(entries.at(-1)!.atMs)}
        </summary>
        <ol>{isOpen && entries.toReversed().map((entry, at) => <Row key={at} entry={entry} />)}</ol>
      </details>
    </li>
  );
}

function Row({ entry }: { readonly entry: Entry }): VNode {
  const [tone, label, details] = partsOf(entry, useHasSeveralNodes());
  return (
    <li>
      <time>{entry.atMs === 0 ? 'earlier' : localText(entry.atMs)}</time>
      <span>
        <Badge tone={tone}>{label}</Badge>
      </span>
      <div class="prose">{details}</div>
    </li>
  );
}

function partsOf(entry: Entry, namesNodes: boolean): [Tone, string, ComponentChildren] {
  const aboutTopic = (topic: string, rest: ComponentChildren) => (
    <>
      <Name text={topic} /> {rest}
    </>
  );
  switch (entry.kind) {
    case 'connected':
      return ['plain', 'connected', `from ${entry.address}${namesNodes ? ` to node ${entry.node}` : ''}`];
    case 'disconnected':
      return [entry.reason === 'normal' ? 'plain' : 'bad', 'disconnected', visible(disconnectText(entry))];
    case 'command': {
      const outcome = <p class="muted">{visible(`${entry.state} ${outcomeText(entry)}`)}</p>;
      return [STATE_TONES[entry.state], `command ${entry.state}`, aboutTopic(entry.topic, outcome)];
    }
    case 'gap': {
      const isExpected = entry.reason === 'not-recording' || entry.reason === 'deleted';
      const gap = isExpected ? { ...entry, nodes: [] } : entry;
      return [isExpected ? 'plain' : 'warn', 'unknown', visible(`gap ${gapLine(gap, localText)}`)];
    }
    default:
      return [
        'plain',
        SENT_LABELS[entry.kind],
        aboutTopic(entry.topic, <PayloadPreview payload={payloadOf(entry)} />),
      ];
  }
}
