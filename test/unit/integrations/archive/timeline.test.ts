import { describe, expect, it } from 'vitest';
import { findTimeline, type TimelineSources } from '../../../../src/admin/ops/archive/timeline.js';
import type {
  ArchivedMessage,
  ClusterGap,
  MessageKind,
} from '../../../../src/integrations/archive/archive.js';
import { positionOf, timestampOf } from '../../../../src/integrations/archive/slices.js';
import {
  type Command,
  readTimeline,
  type Timeline,
  type TimelineReader,
} from '../../../../src/integrations/archive/timeline.js';
import { foldRoutine, silencesOf } from '../../../../src/integrations/archive/timeline-summary.js';
import { summaryOf } from '../../../../src/integrations/archive/timeline-words.js';

const NOW_MS = 1_000_000;
const CRASH: ClusterGap = { fromMs: 300_000, toMs: 310_000, reason: 'crash', nodes: ['b'] };

interface World {
  /** Each has another time. */
  readonly events: { readonly ts: number }[];
  readonly sentAtMs?: readonly number[];
  /** The messages that are no ordinary ones, by their times. An earlier release has recorded no kind. */
  readonly kinds?: Readonly<Record<number, MessageKind | undefined>>;
  readonly messageGaps?: readonly ClusterGap[];
  readonly gaps?: readonly ClusterGap[];
  readonly queue?: readonly Command[];
  readonly onSleep?: () => void;
}

const command = (ts: number, event: string, id: string, reason?: string) => ({
  ts,
  event,
  id,
  topic: `down/${id}`,
  published_at: 100_000,
  reason,
});
const connection = (fromMs: number, toMs: number, reason = 'normal') => [
  { ts: fromMs, event: 'connected', connected_at: fromMs },
  { ts: toMs, event: 'disconnected', connected_at: fromMs - 1, reason },
];

function pageOf(
  all: readonly { ts: number; kind?: MessageKind }[],
  query: Parameters<TimelineSources['findEvents']>[0],
) {
  const sign = query.order === 'oldest' ? 1 : -1;
  const isBehindCursor = (ts: number) =>
    query.cursor === undefined || sign * (ts - timestampOf(query.cursor)) > 0;
  const rest = all
    .filter(({ ts }) => ts >= query.fromMs && ts < query.toMs && isBehindCursor(ts))
    .sort((one, other) => sign * (one.ts - other.ts));
  const items = rest.slice(0, query.limit).map(
    event =>
      ({
        timestamp: event.ts,
        kind: event.kind,
        payloadBase64: btoa(JSON.stringify(event)),
      }) as ArchivedMessage,
  );
  const reachedMs = rest.length > items.length ? items.at(-1)!.timestamp : undefined;
  return {
    items,
    reachedMs,
    cursor: reachedMs === undefined ? undefined : positionOf(reachedMs),
    missing: [],
  };
}

function sourcesOf({ events, gaps = [], queue = [], onSleep }: World): TimelineSources {
  return {
    deliveryTopics: ['down/#'],
    findEvents: async query => ({
      ...pageOf(events, query),
      gaps: gaps.filter(gap => gap.fromMs < query.toMs && gap.toMs > query.fromMs),
    }),
    findWaiting: async () => ({
      commands: queue,
      missing: [],
      has: id => queue.some(one => one.id === id),
      mayBeInFlight: id => id === 'clean',
    }),
    dateMs: () => NOW_MS,
    monotonicMs: () => 0,
    sleep: async () => onSleep?.(),
  };
}

async function timelineOf(
  world: World,
  { toMs = NOW_MS, limit = 1000, perPage = 1000 } = {},
): Promise<Timeline> {
  const { sentAtMs = [], kinds = {}, messageGaps: gaps = [] } = world;
  const sources = sourcesOf(world);
  const range = { fromMs: 0, toMs };
  const sent = sentAtMs.map(ts => ({ ts, kind: ts in kinds ? kinds[ts] : ('publish' as const) }));
  const pages = readTimeline(
    {
      events: page => findTimeline(sources, { ...range, ...page, limit: Math.min(page.limit, perPage) }),
      messages: part => async page => ({ ...pageOf(sent, { ...part, ...page, order: 'newest' }), gaps }),
    },
    range,
    limit,
  );
  let timeline!: Timeline;
  for await (timeline of pages);
  return timeline;
}

const commandsIn = ({ entries }: Timeline) => entries.filter(entry => entry.kind === 'command');
const waiting = (id: string, atMs = 100_000): Command => ({
  kind: 'command',
  atMs,
  id,
  topic: `down/${id}`,
  publishedAtMs: atMs,
  state: 'waiting',
});

describe.each([1, 1000])('with %i events on a page, a command', perPage => {
  const commandsOf = async (world: World, toMs?: number) =>
    commandsIn(await timelineOf(world, { perPage, toMs }));
  const queued = command(100_000, 'queued', 'a');

  it('has one entry with its present state, also in a past range', async () => {
    const events = [queued, command(100_001, 'queued', 'a'), command(900_000, 'delivered', 'a')];
    for (const toMs of [200_000, NOW_MS])
      expect(await commandsOf({ events }, toMs)).toMatchObject([
        { atMs: 100_000, state: 'delivered', endedAtMs: 900_000 },
      ]);
  });

  it('is delivered once it is acknowledged, whatever is reported before or after', async () => {
    const events = [
      command(99_999, 'delivered', 'a'),
      queued,
      command(500_000, 'undelivered', 'a', 'session_gone'),
    ];
    expect(await commandsOf({ events, queue: [waiting('a')] })).toMatchObject([{ state: 'delivered' }]);
  });

  it('has its outcome in a past range, although a replica that lags still has it in the queue', async () => {
    const events = [
      queued,
      command(900_000, 'delivered', 'a'),
      command(900_001, 'undelivered', 'b', 'expired'),
    ];
    const queue = [waiting('a'), waiting('b', 100_001), waiting('c', 100_002)];
    const states = (await commandsOf({ events, queue, gaps: [CRASH] }, 200_000)).map(({ state }) => state);
    expect(states).toEqual(['delivered', 'undelivered', 'waiting']);
  });

  it('waits while the queue has it, even across a gap or without any event', async () => {
    const world = { events: [queued], gaps: [CRASH], queue: [waiting('a'), waiting('b', 305_000)] };
    expect(await commandsOf(world)).toMatchObject([
      { id: 'a', state: 'waiting' },
      { id: 'b', state: 'waiting' },
    ]);
  });

  it('is unknown if it has left the queue without an event, and names a gap after the range too', async () => {
    const gaps = [{ ...CRASH, fromMs: 10, toMs: 20 }, CRASH];
    expect(await commandsOf({ events: [queued], gaps }, 200_000)).toMatchObject([
      { state: 'unknown', gaps: [CRASH] },
    ]);
  });

  it('is unknown within a gap of its own if no other gap explains its missing event', async () => {
    expect(await commandsOf({ events: [queued] }, 200_000)).toMatchObject([
      { state: 'unknown', gaps: [{ fromMs: 100_000, toMs: NOW_MS, reason: 'unreported' }] },
    ]);
  });

  it('is unknown if a gap may hide the acknowledgement before the end of its session', async () => {
    const events = [
      command(200_000, 'undelivered', 'early', 'session_gone'),
      command(400_000, 'undelivered', 'late', 'session_gone'),
      command(400_001, 'undelivered', 'unsent', 'expired'),
    ];
    const states = (await commandsOf({ events, gaps: [CRASH] })).map(({ state }) => state);
    expect(states).toEqual(['undelivered', 'unknown', 'undelivered']);
  });

  it('waits in a clean session only if neither a later event nor a gap says otherwise', async () => {
    const events = [command(100_000, 'queued', 'clean')];
    const later = [...events, command(900_000, 'delivered', 'clean')];
    const states: string[] = [];
    for (const world of [{ events }, { events: later }, { events, gaps: [CRASH] }])
      states.push((await commandsOf(world, 200_000))[0].state);
    expect(states).toEqual(['waiting', 'delivered', 'unknown']);
  });

  it('is not unknown while its acknowledgement is on the way to the archive', async () => {
    const events = [queued];
    const onSleep = () => events.push(command(NOW_MS + 1, 'delivered', 'a'));
    expect(await commandsOf({ events, onSleep })).toMatchObject([{ state: 'delivered' }]);
  });
});

describe.each(['session_gone', 'displaced'])('a command that has ended with %s in a later range', reason => {
  const events = [command(100_000, 'queued', 'a'), command(600_000, 'undelivered', 'a', reason)];
  const pageIn = (world: World) =>
    findTimeline(sourcesOf(world), { fromMs: 500_000, toMs: NOW_MS, limit: 10 });

  it('is unknown if a gap before that range may hide its acknowledgement', async () => {
    expect(await pageIn({ events, gaps: [CRASH] })).toMatchObject({
      items: [{ state: 'unknown', gaps: [CRASH] }],
      gaps: [],
    });
  });

  it('is delivered if it was acknowledged before that range', async () => {
    const { items } = await pageIn({ events: [...events, command(499_999, 'delivered', 'a')] });
    expect(items).toMatchObject([{ atMs: 600_000, state: 'delivered', endedAtMs: 499_999 }]);
  });

  it('stays undelivered if the gap precedes its publication', async () => {
    const { items } = await pageIn({ events, gaps: [{ ...CRASH, fromMs: 10, toMs: 20 }] });
    expect(items).toMatchObject([{ state: 'undelivered', reason }]);
  });
});

describe('a page whose search ends by time', () => {
  const DAMAGE: ClusterGap = { ...CRASH, reason: 'damaged' };
  /** Each call reads a tenth of the range, the only event is in the ninth part, and only the second part meets a gap. */
  function slowSources(callMs: number): TimelineSources {
    let calls = 0;
    return {
      ...sourcesOf({ events: [] }),
      monotonicMs: () => calls * callMs,
      async findEvents(query) {
        const reachedMs = (query.cursor === undefined ? NOW_MS : timestampOf(query.cursor)) - NOW_MS / 10;
        const { items } = pageOf(connection(150_000, 160_000), { ...query, fromMs: reachedMs });
        const met = ++calls === 2 ? { gaps: [DAMAGE], missing: ['b'] } : { gaps: [], missing: [] };
        return { items, reachedMs, cursor: positionOf(reachedMs), ...met };
      },
    };
  }
  const query = { fromMs: 0, toMs: NOW_MS, limit: 10 };

  it('goes on to the first entries of a rare device', async () => {
    expect(await findTimeline(slowSources(100), query)).toMatchObject({
      items: [{ kind: 'disconnected' }, { kind: 'connected' }],
      reachedMs: 100_000,
      gaps: [DAMAGE],
      missing: ['b'],
    });
  });

  it('still ends before its caller gives up', async () => {
    expect(await findTimeline(slowSources(3000), query)).toMatchObject({ items: [], reachedMs: 800_000 });
  });
});

it('shows the newest messages of a device without events before it has read the others', async () => {
  const sent = Array.from({ length: 50 }, (_, at) => ({ ts: 1000 + at }));
  const reader: TimelineReader = {
    events: async () => ({ items: [], gaps: [], missing: [], deliveryTopics: [] }),
    messages: part => async page => ({ ...pageOf(sent, { ...part, ...page, order: 'newest' }), gaps: [] }),
  };
  const counts: number[] = [];
  for await (const { entries } of readTimeline(reader, { fromMs: 0, toMs: NOW_MS }, 40))
    counts.push(entries.length);
  expect(counts).toEqual([0, 10, 40]);
});

it('names the gaps and the missing nodes of all pages of both searches', async () => {
  const gaps: ClusterGap[] = [CRASH, { ...CRASH, reason: 'other-topics', filters: ['up/#'] }];
  const pages = readTimeline(
    {
      events: async ({ cursor }) => ({
        items: [],
        gaps: [],
        deliveryTopics: [],
        ...(cursor === undefined ? { missing: ['a'], cursor: 'next', reachedMs: 200_000 } : { missing: [] }),
      }),
      messages:
        ({ fromMs }) =>
        async () => ({ items: [], ...(fromMs > 0 ? { gaps, missing: ['b'] } : { gaps: [], missing: [] }) }),
    },
    { fromMs: 0, toMs: NOW_MS },
    10,
  );
  let timeline!: Timeline;
  for await (timeline of pages);
  expect(timeline).toMatchObject({ entries: [{ kind: 'gap', ...CRASH }], missing: ['a', 'b'] });
});

describe('the longest silence', () => {
  const longestSilence = (timeline: Timeline) => silencesOf(timeline).at(-1);
  const wakeUps = Array.from({ length: 18 }, (_, at) =>
    connection(800_000 + at * 10_000, 801_000 + at * 10_000),
  ).flat();
  const events = [...connection(1000, 100_000, 'keepalive_timeout'), ...wakeUps];

  it('begins with the last message before a time-out, although a will and many wake-ups follow', async () => {
    const timeline = await timelineOf(
      { events, sentAtMs: [10_000, 100_002], kinds: { 100002: 'will' } },
      { perPage: 7 },
    );
    const silence = longestSilence(timeline);
    expect(silence).toMatchObject({
      fromMs: 10_000,
      toMs: 800_000,
      end: { reason: 'keepalive_timeout' },
      gaps: [],
    });
    expect(
      foldRoutine(timeline.entries, silencesOf(timeline)).map(row =>
        Array.isArray(row) ? row.length : row.kind,
      ),
    ).toEqual(['connected', 'sent', 'disconnected', 'will', 'connected', 33, 'connected', 'disconnected']);
  });

  it('counts no time whose messages were left out', async () => {
    const sentAtMs = Array.from({ length: 990 }, (_, at) => 2000 + at * 1000).filter(
      ms => ms < 600_000 || ms > 700_000,
    );
    const busy = [...connection(1000, 600_000, 'tcp_closed'), connection(700_000, 0)[0]];
    const timeline = await timelineOf({ events: busy, sentAtMs }, { limit: 50 });
    expect(longestSilence(timeline)).toMatchObject({ fromMs: 600_000, toMs: 700_000 });
  });

  it('does not blame the end of a connection that the device has replaced', async () => {
    const replaced = [...connection(1000, 5002, 'takenover'), connection(5000, 0)[0]];
    expect(longestSilence(await timelineOf({ events: replaced }))).toMatchObject({
      fromMs: 5000,
      end: undefined,
    });
  });

  it('names the gap that hides the end of a connection', async () => {
    const timeline = await timelineOf({ events: [events[0], ...wakeUps], gaps: [CRASH] });
    expect(longestSilence(timeline)).toMatchObject({ end: undefined, gaps: [CRASH] });
  });
});

describe('the summary', () => {
  const summary = async (world: World) => {
    const timeline = await timelineOf(world);
    return summaryOf(timeline, silencesOf(timeline));
  };
  const ended = (fromMs: number, toMs: number, reason: string) =>
    connection(fromMs, toMs, reason).map(event => ({ ...event, detail: reason }));
  const back = [...ended(900_000, 940_001, 'keepalive_timeout'), connection(955_000, 0)[0]];
  const tracker = { events: back, sentAtMs: [910_000, 940_000, 990_000] };

  it.each(['will', 'delayed'] as const)('takes no message of the kind %s for a sign of life', async kind =>
    expect(await summary({ ...tracker, kinds: { 940000: kind } })).toEqual([
      expect.stringMatching(
        /^The longest silence lasted 45 s.*\. The connection ended .* keepalive_timeout\.$/,
      ),
    ]),
  );

  it('takes a message for a sign of life, even if the connection ends right after it', async () =>
    expect(await summary(tracker)).toEqual([expect.stringMatching(/^The longest silence lasted 35 s/)]));

  it('says that it cannot tell a will from a message that an earlier release has recorded', async () => {
    const world = { ...tracker, kinds: { 910000: undefined, 940000: undefined, 990000: undefined } };
    const kinds = (await timelineOf(world)).entries.map(({ kind }) => kind);
    expect(kinds).toEqual(['connected', 'sent', 'sent-or-will', 'disconnected', 'connected', 'sent']);
    expect(await summary(world)).toEqual([expect.stringMatching(/45 s.* whether the message .* is a will/)]);
  });

  it('names the present silence and its cause before a longer sleep', async () => {
    const events = [...ended(1000, 2000, 'normal'), ...ended(900_000, 990_000, 'keepalive_timeout')];
    expect(await summary({ events, sentAtMs: [960_000] })).toEqual([
      expect.stringMatching(/^At the end of this timeline, .* silent for 40 s.* keepalive_timeout\.$/),
      expect.stringMatching(/^The longest silence lasted .* normal\.$/),
    ]);
  });

  it('does not blame a shutdown for the silence before it', async () =>
    expect(await summary({ events: ended(600_000, 990_000, 'shutdown'), sentAtMs: [690_000] })).toEqual([
      expect.stringMatching(/For the first 5 min, the device was connected.* Then .* shutdown\.$/),
    ]));

  it('counts only absences while no topics are recorded', async () => {
    const gap = {
      ...CRASH,
      fromMs: 0,
      toMs: NOW_MS,
      reason: 'not-recording',
    } as const;
    const events = [connection(1000, 0)[0]];
    expect(await summary({ events, messageGaps: [gap] })).toEqual([]);
    expect(await summary({ events: back, messageGaps: [gap] })).toEqual([
      expect.stringMatching(/lasted 15 s/),
    ]);
    expect(await summary({ events, sentAtMs: [950_000], messageGaps: [{ ...gap, toMs: 900_000 }] })).toEqual([
      expect.stringMatching(/silent for 50 s/),
    ]);
  });
});
