import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { NEVER, usePages } from '../loading.js';
import { useOneTenant } from '../session.js';
import type { TraceEvent } from '../tracing.js';
import { count, plural } from '../values/format.js';
import type { LiveLevel, LiveTree } from '../values/live-tree.js';
import { Await, Empty, Link, Name } from '../widgets/layout.js';
import { MessagePreview } from '../widgets/sparkplug.js';

const LEVELS_PER_PAGE = 100;
const BY_NUMBERS = new Intl.Collator('en', { numeric: true }).compare;

interface TreeProps {
  readonly tree: LiveTree<TraceEvent>;
  /** The retained levels are loaded again when this number changes. */
  readonly changes: number;
  readonly selected: string | undefined;
  readonly onSelect: (topic: string) => void;
}

/** Renders the retained and the live topics as one tree, or the live topics that contain a text. */
export function TopicTree(props: TreeProps): VNode {
  const [text, setText] = useState('');
  return (
    <>
      <input
        type="search"
        aria-label="Find a live topic"
        placeholder="Find a live topic"
        spellcheck={false}
        onInput={event => setText(event.currentTarget.value)}
      />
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
  const wanted = text.toLowerCase();
  const topics = [...props.tree.topics()].filter(topic => topic.toLowerCase().includes(wanted));
  if (topics.length === 0)
    return (
      <Empty title="No live topic contains this text">
        It has no wildcards. The page <Link to="retained">Retained</Link> searches the retained topics by a
        filter.
      </Empty>
    );
  return (
    <ul>
      {topics
        .slice(0, LEVELS_PER_PAGE)
        .sort(BY_NUMBERS)
        .map(topic => (
          <Level key={topic} {...props} topic={topic} name={topic} live={props.tree.find(topic)} />
        ))}
      {topics.length > LEVELS_PER_PAGE && (
        <li class="muted">and {count(topics.length - LEVELS_PER_PAGE)} more</li>
      )}
    </ul>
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
  const [firstChanges] = useState(props.changes);
  useEffect(() => void (props.changes !== firstChanges && paged.reload()), [props.changes]);
  const [liveMax, setLiveMax] = useState(LEVELS_PER_PAGE);
  const retained = new Map(paged.data?.items.map(level => [level.name, level]));
  const liveNames = [...(live?.children.keys() ?? [])].filter(name => !retained.has(name));
  const names = [...retained.keys(), ...liveNames.slice(0, liveMax)].sort(BY_NUMBERS);
  const more = (label: string, onClick: (() => void) | undefined | false) =>
    onClick && (
      <button type="button" class="small" onClick={onClick}>
        {label}
      </button>
    );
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
      </li>
    </ul>
  );
}

interface LevelProps extends TreeProps {
  readonly topic: string;
  readonly name: string;
  readonly retained?: ItemOf<'GET /api/v1/retained/children'> | undefined;
  readonly live: LiveLevel<TraceEvent> | undefined;
}

function Level({ topic, name, retained, live, ...props }: LevelProps): VNode {
  const leadsToSelected = props.selected?.startsWith(`${topic}/`) === true;
  const [isOpen, setOpen] = useState(leadsToSelected);
  useEffect(() => void (leadsToSelected && setOpen(true)), [props.selected]);
  const hasChildren = retained?.hasChildren === true || (live?.children.size ?? 0) > 0;
  const message = live?.values.at(-1) ?? retained?.message;
  const click = () => {
    if (message !== undefined) props.onSelect(topic);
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
