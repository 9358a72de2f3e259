import type { VNode } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { goTo } from '../location.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { type TraceEvent, type Tracing, useTrace } from '../tracing.js';
import { count, plural, visible } from '../values/format.js';
import { LEVELS_MAX, LiveTree } from '../values/live-tree.js';
import { Form, Input } from '../widgets/forms.js';
import { Badge, Card, Empty, Heading, Link, Notice } from '../widgets/layout.js';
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

export function TopicsPage({ params: { filter = '#', topic } }: PageProps): VNode {
  const tenant = useOneTenant();
  const { decode, switchFor } = useDecoding();
  const tree = useMemo(() => new LiveTree(weightOf), [filter, decode]);
  tree.watched = topic;
  const [gap, setGap] = useState<{ tree: object; text: string } | undefined>(undefined);
  // The retained levels of the tree are loaded again when this page has changed them.
  const [changes, setChanges] = useState(0);
  const onChange = () => setChanges(old => old + 1);
  const onEvents = (events: readonly TraceEvent[]) => {
    for (const event of events) {
      if (event.kind === 'notice' && GAP.test(event.detail)) setGap({ tree, text: event.detail });
      else if (event.kind === 'in' && event.topic !== undefined) tree.add(event.topic, event);
    }
  };
  const live = useTrace(
    { topic: filter, packets: 'published', seconds: TRACE_SECONDS, tenant, decode },
    onEvents,
    true,
  );
  const missed =
    gap?.tree === tree ? gap.text : tree.isFull && `the tree holds ${count(LEVELS_MAX)} levels at most`;
  const { topics, messages } = tree.root;
  return (
    <>
      <Heading
        title="Topics"
        about={`The retained topics, and ${plural(messages, 'message')} on ${plural(topics, 'topic')} since this page opened.`}
      >
        <LiveControl live={live} />
        {switchFor([filter, topic, ...tree.root.children.keys()])}
      </Heading>
      {live.problem && <Notice tone="warn">{visible(live.problem)}</Notice>}
      {missed && <Missed reason={missed} filter={filter} topic={topic} />}
      <div class={topic === undefined ? 'explorer' : 'explorer selected'}>
        <Card>
          <Form action="Follow" onSubmit={values => goTo('topics', { ...values, topic })}>
            <Input label="Filter for live values" name="filter" value={filter} required />
          </Form>
          <TopicTree
            tree={tree}
            changes={changes}
            selected={topic}
            onSelect={one => goTo('topics', { filter, topic: one })}
          />
        </Card>
        <div class="stack">
          {topic === undefined ? (
            <NoTopic
              onPublished={one => {
                onChange();
                goTo('topics', { filter, topic: one });
              }}
            />
          ) : (
            <TopicDetails
              key={topic}
              topic={topic}
              filter={filter}
              decodes={decode !== undefined}
              values={tree.find(topic)?.values ?? []}
              onChange={onChange}
            />
          )}
        </div>
      </div>
    </>
  );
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
        <Link to="topics" params={{ filter: topic, topic }}>
          Follow only the selected topic
        </Link>
      )}
    </Notice>
  );
}

function LiveControl({ live: { state, restart, stop } }: { readonly live: Tracing }): VNode {
  const isStopped = state === 'stopped';
  return (
    <>
      <Badge tone={state === 'running' ? 'good' : 'plain'}>{state === 'running' ? 'live' : state}</Badge>
      <button type="button" onClick={isStopped ? restart : stop}>
        {isStopped ? 'Resume' : 'Pause'}
      </button>
    </>
  );
}

function NoTopic({ onPublished }: { readonly onPublished: (topic: string) => void }): VNode {
  return (
    <>
      <Card>
        <Empty title="No topic is selected">
          Choose one to see its last values, a chart of their numbers, and its receivers.
        </Empty>
      </Card>
      {useSession().mayChange && <Publish topic="" onPublished={onPublished} />}
    </>
  );
}
