import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { NEVER, reloadPage, useLoadWith, usePages } from '../loading.js';
import { refine } from '../location.js';
import { readList } from '../requests.js';
import { useOneTenant, useSession } from '../session.js';
import { isWill, type TraceEvent } from '../tracing.js';
import { count, plural } from '../values/format.js';
import { type LiveLevel, type LiveTree, sortedNames, type TreeOrder } from '../values/live-tree.js';
import { Labelled } from '../widgets/field.js';
import { Select } from '../widgets/forms.js';
import { Await, Empty, Link, Name, ReadAt, SmallButton } from '../widgets/layout.js';
import { WillMark } from '../widgets/payload.js';
import { MessagePreview } from '../widgets/sparkplug.js';

const LEVELS_PER_PAGE = 100;
/** A search may read all retained messages, so it waits this long for the next key. */
const TYPING_MS = 250;
const ORDERS: Readonly<Record<TreeOrder, string>> = {
  name: 'Name',
  messages: 'Most messages',
  topics: 'Most live topics',
};

interface TreeProps {
  readonly tree: LiveTree<TraceEvent>;
  readonly order: TreeOrder;
  readonly selected: string | undefined;
}

/** Renders the retained and the live topics as one tree, or those that contain a text. */
export function TopicTree({ tree }: Pick<TreeProps, 'tree'>): VNode {
  const { find: text = '', order: chosen = '', topic: selected } = useSession().params;
  const order = Object.hasOwn(ORDERS, chosen) ? (chosen as TreeOrder) : 'name';
  const props = { tree, order, selected };
  const onInput = (event: { currentTarget: HTMLInputElement }) =>
    refine({ find: event.currentTarget.value }, true);
  return (
    <>
      <div class="inline">
        <Labelled label="Find in the tree" name="find" class="grow">
          {control => (
            <input
              {...control}
              value={text}
              onInput={onInput}
              placeholder="a part of a topic"
              autocapitalize="off"
            />
          )}
        </Labelled>
        <Select
          label="Sort by"
          name="order"
          value={order}
          options={ORDERS}
          onChange={one => refine({ order: one })}
        />
      </div>
      <div class="tree">
        {text === '' ? (
          <Levels {...props} parent={undefined} live={props.tree.root} />
        ) : (
          <Found {...props} text={text} />
        )}
      </div>
    </>
  );
}

function Found({ text, ...props }: TreeProps & { readonly text: string }): VNode {
  const { tree, order } = props;
  const query = { topicContains: text, tenant: useOneTenant(), limit: LEVELS_PER_PAGE };
  const loaded = useLoadWith(JSON.stringify(query), NEVER, async signal => {
    await new Promise(resolve => setTimeout(resolve, TYPING_MS));
    return readList('GET /api/v1/retained', query, signal);
  });
  const retained = new Map(
    loaded.data?.items.map(message => [message.topic, { message, hasChildren: false }]),
  );
  const isPath = text.includes('/');
  const wanted = text.toLowerCase();
  const live = [...tree.topics()].filter(topic => topic.toLowerCase().includes(wanted));
  const topics = sortedNames(new Set([...live, ...retained.keys()]), order, topic => tree.find(topic));
  return (
    <>
      <ul>
        {topics.slice(0, LEVELS_PER_PAGE).map(topic => (
          <Level
            key={topic}
            {...props}
            topic={topic}
            name={topic}
            retained={retained.get(topic)}
            live={tree.find(topic)}
          />
        ))}
      </ul>
      <Await loaded={loaded}>
        {({ cursor }) =>
          topics.length === 0 ? (
            <Empty title="No live or retained topic contains this text">
              It has no wildcards, and finds no retained topic that begins with <code>$</code>. The page{' '}
              <Link to="retained">Retained</Link> searches by a filter.
            </Empty>
          ) : (
            (topics.length > LEVELS_PER_PAGE || cursor !== undefined) && (
              <p class="muted">These are the first {LEVELS_PER_PAGE}. A longer text finds fewer.</p>
            )
          )
        }
      </Await>
      <p class="muted">
        <Link to="archive" params={{ filter: isPath ? text : undefined }}>
          Search the archive{isPath && [' for the whole topic ', <Name key="topic" text={text} />]}
        </Link>
        . It needs a whole topic or a filter, and finds no parts of names.
      </p>
    </>
  );
}

/** Renders the levels below `parent`: one page of the retained ones, and the live ones. */
function Levels({
  parent,
  live,
  ...props
}: TreeProps & {
  readonly parent: string | undefined;
  readonly live: LiveLevel<TraceEvent> | undefined;
}): VNode {
  const paged = usePages(
    'GET /api/v1/retained/children',
    { parent, tenant: useOneTenant() },
    LEVELS_PER_PAGE,
    NEVER,
  );
  const [liveMax, setLiveMax] = useState(LEVELS_PER_PAGE);
  const retained = new Map(paged.data?.items.map(level => [level.name, level]));
  const liveNames = [...(live?.children.keys() ?? [])].filter(name => !retained.has(name));
  const sorted = (all: readonly string[]) => sortedNames(all, props.order, name => live?.children.get(name));
  // In the order of names the earliest levels are shown, so that new ones do not displace them.
  const shownLive = (props.order === 'name' ? liveNames : sorted(liveNames)).slice(0, liveMax);
  const names = sorted([...retained.keys(), ...shownLive]);
  const more = (label: string, onClick: (() => void) | undefined | false) =>
    onClick && <SmallButton onClick={onClick}>{label}</SmallButton>;
  if (names.length === 0)
    return (
      <Await loaded={paged}>
        {() =>
          parent === undefined && (
            <Empty title="There are no topics yet">They appear as soon as a message is published.</Empty>
          )
        }
      </Await>
    );
  return (
    <ul>
      {paged.error && <li class="bad text">The retained topics could not be read: {paged.error.message}</li>}
      {names.map(name => (
        <Level
          key={name}
          {...props}
          topic={parent === undefined ? name : `${parent}/${name}`}
          name={name}
          retained={retained.get(name)}
          live={live?.children.get(name)}
        />
      ))}
      <li class="row">
        {more('Previous retained', paged.previous)}
        {more('Next retained', paged.next)}
        {more(
          `Show more of ${count(liveNames.length)} live`,
          liveNames.length > liveMax && (() => setLiveMax(liveMax + LEVELS_PER_PAGE)),
        )}
        {parent === undefined && (
          <ReadAt loaded={{ ...paged, reload: reloadPage }} what="Retained topics read" />
        )}
      </li>
    </ul>
  );
}

interface LevelProps extends TreeProps {
  readonly topic: string;
  readonly name: string;
  readonly retained?: Pick<ItemOf<'GET /api/v1/retained/children'>, 'message' | 'hasChildren'> | undefined;
  readonly live: LiveLevel<TraceEvent> | undefined;
}

function Level({ topic, name, retained, live, ...props }: LevelProps): VNode {
  const leadsToSelected = props.selected?.startsWith(`${topic}/`) === true;
  const [isOpen, setOpen] = useState(leadsToSelected);
  useEffect(() => void (leadsToSelected && setOpen(true)), [props.selected]);
  const hasChildren = retained?.hasChildren === true || (live?.children.size ?? 0) > 0;
  const [seen, stored] = [live?.values.at(-1), retained?.message];
  // A message may have been retained while the page was closed or paused.
  const message = seen && stored && stored.publishedAtMs > seen.atMs ? stored : (seen ?? stored);
  const click = () => {
    if (message !== undefined) refine({ topic, number: undefined });
    setOpen(!isOpen);
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    const levels = [...document.querySelectorAll<HTMLElement>('.level')];
    if (step !== undefined) levels[levels.indexOf(event.currentTarget as HTMLElement) + step]?.focus();
    else if (event.key === 'ArrowRight' || event.key === 'ArrowLeft') setOpen(event.key === 'ArrowRight');
    else return;
    event.preventDefault();
  };
  return (
    <li>
      <button
        type="button"
        class="level"
        onClick={click}
        onKeyDown={onKeyDown}
        aria-expanded={hasChildren ? isOpen : undefined}
        aria-current={topic === props.selected}
      >
        {name === '' ? <span class="muted">(empty)</span> : <Name text={name} />}
        {retained?.message && <span class="flag" role="img" aria-label="retained" title="Retained" />}
        {(seen && message === seen ? isWill(seen) : stored?.isWill) && <WillMark />}
        <span class="grow">
          {message ? (
            <MessagePreview message={message} />
          ) : (
            live && <span class="muted">{plural(live.topics, 'live topic')}</span>
          )}
        </span>
        {live && (
          <span key={live.messages} class="pulse" title="Messages seen">
            {count(live.messages)}
          </span>
        )}
      </button>
      {isOpen && hasChildren && <Levels {...props} parent={topic} live={live} />}
    </li>
  );
}
