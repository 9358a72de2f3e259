import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import type { Caller } from '../../control/route.js';
import { linkWith, refine } from '../location.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { type TraceEvent, useTrace } from '../tracing.js';
import { count, plural, visible } from '../values/format.js';
import { LEVELS_MAX, LiveTree } from '../values/live-tree.js';
import { Input } from '../widgets/forms.js';
import { Card, EmptyCard, Heading, Notice } from '../widgets/layout.js';
import { LiveControl } from '../widgets/live-control.js';
import { Search } from '../widgets/search.js';
import { useDecoding } from '../widgets/sparkplug.js';
import { Publish, TopicDetails } from './topic.js';
import { TopicTree } from './topic-tree.js';

const TRACE_SECONDS = 600;
/** A notice with one of these words means that the trace has missed messages. */
const GAP = /skipped|lost|does not take part|too many/;

/** Returns about the kilobytes of an event. */
function weightOf({ sparkplug }: TraceEvent): number {
  return sparkplug === undefined ? 1 : 1 + Math.floor(JSON.stringify(sparkplug).length / 1_000);
}

/** The last tree of each login. It outlasts the page, but no other login ever sees it. */
const keptTrees = new WeakMap<Caller, { readonly view: string; readonly tree: LiveTree<TraceEvent> }>();

/** Returns the tree of the last visit if that had the same view, and otherwise an empty one. */
function useTree(view: string): { readonly tree: LiveTree<TraceEvent>; readonly isResumed: boolean } {
  const { caller } = useSession();
  return useMemo(() => {
    const kept = keptTrees.get(caller);
    const tree = kept?.view === view ? kept.tree : new LiveTree(weightOf);
    keptTrees.set(caller, { view, tree });
    return { tree, isResumed: tree.root.messages > 0 };
  }, [caller, view]);
}

export function TopicsPage({ params: { filter = '#', topic } }: PageProps): VNode {
  const tenant = useOneTenant();
  const { decode, switchFor } = useDecoding();
  const { tree, isResumed } = useTree(JSON.stringify([tenant, filter, decode]));
  tree.watched = topic;
  const [gap, setGap] = useState<{ tree: object; text: string } | undefined>(undefined);
  const onEvent = (event: TraceEvent) => {
    if (event.kind === 'notice' && GAP.test(event.detail)) setGap({ tree, text: event.detail });
    else if (event.kind === 'in' && event.topic !== undefined) tree.add(event.topic, event);
  };
  const live = useTrace(
    { topic: filter, packets: 'published', seconds: TRACE_SECONDS, tenant, decode, keep: 'payloads' },
    onEvent,
    true,
  );
  const firstRound = useMemo(() => live.round, [tree]);
  const hasPaused = isResumed || live.round > firstRound || live.state === 'stopped';
  const field = <Input label="Filter for live values" name="filter" blanks="ask" required />;
  const missed =
    gap?.tree === tree ? gap.text : tree.isFull && `the tree holds ${count(LEVELS_MAX)} levels at most`;
  return (
    <>
      <Heading title="Topics" about={summaryOf(tree, hasPaused)}>
        <LiveControl live={live} />
        {switchFor([filter, topic, ...tree.root.children.keys()])}
      </Heading>
      {live.problem && <Notice tone="warn">{visible(live.problem)}</Notice>}
      {missed && <Missed reason={missed} filter={filter} topic={topic} />}
      <div class={topic === undefined ? 'explorer' : 'explorer selected'}>
        <Card>
          <Search action="Follow" values={{ filter }} fields={field}>
            <TopicTree tree={tree} />
          </Search>
        </Card>
        <div class="stack">
          {topic === undefined ? (
            <NoTopic />
          ) : (
            <TopicDetails
              key={topic}
              topic={topic}
              filter={filter}
              decodes={decode !== undefined}
              values={tree.find(topic)?.values ?? []}
            />
          )}
        </div>
      </div>
    </>
  );
}

function summaryOf({ root: { topics, messages } }: LiveTree<TraceEvent>, hasPaused: boolean): string {
  const when = hasPaused
    ? 'while this page was live. It has missed those in between'
    : 'since this page opened';
  return `The retained topics, and ${plural(messages, 'message')} on ${plural(topics, 'topic')} ${when}.`;
}

function Missed({
  reason,
  filter,
  topic,
}: {
  readonly reason: string;
  readonly filter: string;
  readonly topic: string | undefined;
}): VNode {
  return (
    <Notice tone="warn">
      Some messages are missing here: {visible(reason)}.{' '}
      {topic === undefined || topic === filter ? (
        'A narrower filter may show them all.'
      ) : (
        <a href={linkWith({ filter: topic })}>Follow only the selected topic</a>
      )}
    </Notice>
  );
}

function NoTopic(): VNode {
  return (
    <>
      <EmptyCard title="No topic is selected">
        Choose one to see its last values, a chart of their numbers, and its receivers.
      </EmptyCard>
      {useSession().mayChange && <Publish topic="" onPublished={topic => refine({ topic })} />}
    </>
  );
}
