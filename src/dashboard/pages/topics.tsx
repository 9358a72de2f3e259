import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { MessageView, TopicLevel } from '../../clients/clients.js';
import type { TraceEvent } from '../../contract/trace.js';
import { count, plural } from '../format.js';
import { useLoad, usePages, useStream } from '../loading.js';
import { goTo, linkTo } from '../location.js';
import { withQuery } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { Form, Input } from '../widgets/forms.js';
import { Await, Badge, Card, ClientLink, Empty, Heading, Name, Notice, When } from '../widgets/layout.js';
import { Message, Receivers } from '../widgets/message.js';
import { Payload, PayloadPreview, payloadOf } from '../widgets/payload.js';

const LEVELS_PER_PAGE = 100;
const LIVE_LEVELS_MAX = 20_000;
const LIVE_SECONDS = 300;

/** A level of the topics that were published while the page was open. */
class LiveLevel {
  readonly children = new Map<string, LiveLevel>();
  last: TraceEvent | undefined;
  /** The number of messages to this level and below it. */
  messages = 0;
}

class LiveTree {
  readonly root = new LiveLevel();
  private size = 0;

  /** Records a message. In a full tree, it only counts for the levels that exist. */
  add(event: TraceEvent): void {
    let level = this.root;
    for (const name of event.topic!.split('/')) {
      if (!level.children.has(name)) {
        if (this.size === LIVE_LEVELS_MAX) return;
        this.size++;
        level.children.set(name, new LiveLevel());
      }
      level = level.children.get(name)!;
      level.messages++;
    }
    level.last = event;
  }

  find(topic: string): LiveLevel | undefined {
    return topic
      .split('/')
      .reduce<LiveLevel | undefined>((level, name) => level?.children.get(name), this.root);
  }
}

export function TopicsPage({ params: { filter = '#' } }: PageProps): VNode {
  const { tenant } = useSession();
  const [tree] = useState(() => new LiveTree());
  const [selected, select] = useState<string | undefined>(undefined);
  const [notice, setNotice] = useState<string | undefined>(undefined);
  const query = { topic: filter, packets: 'published', seconds: LIVE_SECONDS, tenant };
  const live = useStream<TraceEvent>(withQuery('/api/v1/trace', query), events => {
    for (const event of events) {
      if (event.kind === 'notice') setNotice(event.detail);
      else if (event.kind === 'in' && event.topic !== undefined) tree.add(event);
    }
  });
  const follow = (values: object) => {
    goTo('topics', { ...values, tenant });
    setNotice(undefined);
    live.restart();
  };
  return (
    <>
      <Heading
        title="Topics"
        about="Retained topics, and the messages that are published while this page is open."
      >
        {live.state === 'ended' ? (
          <Badge tone="plain">not live</Badge>
        ) : (
          <Badge tone="good">{live.state === 'running' ? 'live' : 'starting'}</Badge>
        )}
      </Heading>
      {live.error && <Notice tone="bad">{live.error}</Notice>}
      <div class="columns wide-first">
        <Card>
          <Form action="Follow" onSubmit={follow}>
            <Input label="Filter for live values" name="filter" value={filter} required />
          </Form>
          <div class="tree">
            <Levels parent={undefined} live={tree.root} selected={selected} onSelect={select} />
          </div>
          {notice && <p class="muted">{notice}</p>}
        </Card>
        <div class="stack">
          {selected === undefined ? (
            <Card>
              <Empty title="No topic is selected">Choose a topic to see its message and its receivers.</Empty>
            </Card>
          ) : (
            <TopicDetails key={selected} topic={selected} last={tree.find(selected)?.last} />
          )}
        </div>
      </div>
    </>
  );
}

interface Selection {
  readonly selected: string | undefined;
  readonly onSelect: (topic: string) => void;
}

/** Renders the levels below `parent`: one page of the retained ones, and the live ones. */
function Levels(
  props: Selection & { readonly parent: string | undefined; readonly live: LiveLevel | undefined },
): VNode {
  const { parent, live, ...selection } = props;
  const { tenant } = useSession();
  // The parent of `/a` is the empty level, which `withQuery` would leave out.
  const route = `/api/v1/retained/children${parent === undefined ? '' : `?parent=${encodeURIComponent(parent)}`}`;
  const paged = usePages<TopicLevel>(withQuery(route, { tenant }), LEVELS_PER_PAGE, Number.POSITIVE_INFINITY);
  const retained = new Map(paged.data?.items.map(level => [level.name, level]));
  const liveNames = [...(live?.children.keys() ?? [])].filter(name => !retained.has(name));
  const names = [...retained.keys(), ...liveNames.slice(0, LEVELS_PER_PAGE)].sort();
  if (names.length === 0)
    return (
      <Await loaded={paged}>
        {() => (
          <Empty title="There are no topics yet">
            Publish a message, for example with the <a href={linkTo('try')}>MQTT client</a> in another tab.
          </Empty>
        )}
      </Await>
    );
  return (
    <ul>
      {names.map(name => (
        <Level
          key={name}
          {...selection}
          topic={parent === undefined ? name : `${parent}/${name}`}
          name={name}
          retained={retained.get(name)}
          live={live?.children.get(name)}
        />
      ))}
      <li class="row more">
        {paged.previous && (
          <button type="button" onClick={paged.previous}>
            Previous
          </button>
        )}
        {paged.next && (
          <button type="button" onClick={paged.next}>
            Next {LEVELS_PER_PAGE}
          </button>
        )}
        {liveNames.length > LEVELS_PER_PAGE && (
          <span class="muted">
            {plural(liveNames.length - LEVELS_PER_PAGE, 'more live level')}; narrow the filter to see them
          </span>
        )}
      </li>
    </ul>
  );
}

interface LevelProps extends Selection {
  readonly topic: string;
  readonly name: string;
  readonly retained: TopicLevel | undefined;
  readonly live: LiveLevel | undefined;
}

function Level({ topic, name, retained, live, ...selection }: LevelProps): VNode {
  const [isOpen, setOpen] = useState(false);
  const hasChildren = retained?.hasChildren === true || (live?.children.size ?? 0) > 0;
  const message = live?.last ?? retained?.message;
  const click = () => {
    if (topic !== '') selection.onSelect(topic);
    setOpen(!isOpen);
  };
  return (
    <li>
      <button
        type="button"
        class="level"
        onClick={click}
        aria-expanded={hasChildren ? isOpen : undefined}
        aria-current={topic === selection.selected}
      >
        {name === '' ? <span class="muted">(empty)</span> : <Name text={name} />}
        {retained?.message && <Badge tone="accent">retained</Badge>}
        <span class="grow">{message && <PayloadPreview payload={payloadOf(message)} />}</span>
        {live && (
          <span key={live.messages} class="pulse" title="Messages seen">
            {count(live.messages)}
          </span>
        )}
      </button>
      {isOpen && hasChildren && <Levels {...selection} parent={topic} live={live} />}
    </li>
  );
}

function TopicDetails({
  topic,
  last,
}: {
  readonly topic: string;
  readonly last: TraceEvent | undefined;
}): VNode {
  const { tenant } = useSession();
  const { data } = useLoad<MessageView>(
    withQuery('/api/v1/retained/message', { topic, tenant }),
    Number.POSITIVE_INFINITY,
  );
  return (
    <>
      <Card>
        <h2>
          <Name text={topic} />
        </h2>
        {last && (
          <>
            <h3>
              Latest message, <When atMs={last.atMs} />
              {last.clientId && (
                <>
                  , from <ClientLink clientId={last.clientId} tenant={last.tenant} />
                </>
              )}
            </h3>
            <Payload payload={payloadOf(last)} />
          </>
        )}
        {data && <h3>Retained message</h3>}
        {data && <Message message={data} />}
        {!last && !data && <p class="muted">This level has no message of its own.</p>}
      </Card>
      <Receivers topic={topic} />
    </>
  );
}
