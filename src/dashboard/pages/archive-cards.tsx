/** The archive's parts of the pages of a topic and of a device. */
import type { VNode } from 'preact';
import { useEffect, useRef, useState } from 'preact/hooks';
import { collectPages } from '../../archive/pages.js';
import {
  type ArchiveSearch,
  type ArchiveState,
  type FixedSearch,
  isInUse,
  lastNight,
  PERIODS,
  readArchive,
  readerOf,
  useArchive,
  useFixedSearch,
  useSearchPlace,
} from '../archive-search.js';
import { type Loaded, NEVER, useLoadWith } from '../loading.js';
import { useSession } from '../session.js';
import { shownAmount } from '../values/amounts.js';
import { plural } from '../values/format.js';
import { matches } from '../values/live-tree.js';
import { ArchivedMessages } from '../widgets/archive.js';
import { ArchiveChart } from '../widgets/archive-chart.js';
import { Dialog } from '../widgets/forms.js';
import { Await, Card, Link, Name } from '../widgets/layout.js';
import { NotReplicated, saveSettings } from './archive-settings.js';
import { TimelineOffer } from './device-timeline.js';

const TOPIC_MESSAGES_PER_PAGE = 5;
const DEVICE_MESSAGES_PER_PAGE = 10;

export function TopicArchive({
  topic,
  tenant,
}: {
  readonly topic: string;
  readonly tenant: string;
}): VNode | null {
  const loaded = useArchive(tenant);
  const placeOf = useSearchPlace(tenant);
  const isRecorded = loaded.data?.filters.some(filter => matches(filter, topic));
  const mayHaveOld = loaded.data !== undefined && isInUse(loaded.data) && !isRecorded;
  const old = useLoadWith(mayHaveOld ? JSON.stringify([tenant, topic]) : undefined, NEVER, signal =>
    collectPages(readerOf({ tenant, filter: topic, payloadBytesMax: 0 }, signal), { limit: 1 }),
  );
  if (/^\$SYS(\/|$)/.test(topic)) return null;
  const buttons = loaded.data && isInUse(loaded.data) && (
    <span class="row">
      <Link {...placeOf({ filter: topic })}>Search and export</Link>
      {isRecorded && <Refresh onClick={loaded.reload} />}
    </span>
  );
  return (
    <Card title="Past messages" aside={buttons}>
      <Await loaded={loaded}>
        {archive => (
          <>
            {!isRecorded && <Unrecorded topic={topic} archive={archive} onChange={loaded.reload} />}
            {(isRecorded || old.data?.items[0] || old.error) && (
              <TopicMessages topic={topic} tenant={tenant} round={loaded.atMs} />
            )}
          </>
        )}
      </Await>
    </Card>
  );
}

/** Repeats a search whenever `round` changes. */
function useRepeatedSearch(search: ArchiveSearch, round: unknown): Loaded<FixedSearch> {
  const fixed = useFixedSearch(search);
  const shownRound = useRef(round);
  useEffect(() => {
    if (round !== shownRound.current) fixed.reload();
    shownRound.current = round;
  }, [round]);
  return fixed;
}

function TopicMessages(props: {
  readonly topic: string;
  readonly tenant: string;
  readonly round: unknown;
}): VNode {
  const [from, setFrom] = useState('');
  const fixed = useRepeatedSearch(
    { tenant: props.tenant, filter: props.topic, from: from || undefined },
    props.round,
  );
  return (
    <>
      <div class="inline">
        <span class="tabs">
          {Object.entries({ ...PERIODS, '': 'Any time' }).map(([age, label]) => (
            <button key={age} type="button" aria-pressed={age === from} onClick={() => setFrom(age)}>
              {label}
            </button>
          ))}
        </span>
      </div>
      <Await loaded={fixed}>
        {search => (
          <>
            <ArchiveChart search={search} />
            <ArchivedMessages search={search} perPage={TOPIC_MESSAGES_PER_PAGE} />
          </>
        )}
      </Await>
    </>
  );
}

function Unrecorded(props: {
  readonly topic: string;
  readonly archive: ArchiveState;
  readonly onChange: () => void;
}): VNode {
  const { topic } = props;
  const { tenant, source, keepDays, bytesMax } = props.archive;
  const record = async () => {
    // Somebody may have changed the filters since this page has loaded them.
    const { filters, version } = await readArchive(tenant);
    const confirmation = await saveSettings(tenant, { filters: [...filters, topic] }, version);
    props.onChange();
    return confirmation;
  };
  return (
    <div class="row">
      <p class="muted offer">
        The archive does not record this topic.
        {source === 'file' && ' The configuration file sets its filters.'}
      </p>
      {useSession().mayChange && source !== 'file' && (
        <Dialog
          action="Record"
          opener="Record this topic"
          title="Record this topic?"
          tenant={tenant}
          onSubmit={record}
        >
          <p>
            The archive then keeps the messages of <Name text={topic} /> for {plural(keepDays, 'day')}, within
            the tenant's {shownAmount('bytesMax', bytesMax)} on each node.
          </p>
          <NotReplicated />
        </Dialog>
      )}
    </div>
  );
}

/** Takes the place of the timeline while the tenant's events are not recorded. */
export function DeviceMessages(props: {
  readonly id: string;
  readonly tenant: string;
  readonly loaded: Loaded<ArchiveState>;
}): VNode {
  const { id, tenant, loaded } = props;
  const placeOf = useSearchPlace(tenant);
  const buttons = loaded.data && isInUse(loaded.data) && (
    <span class="row">
      <Link {...placeOf({ clientId: id, ...lastNight(loaded.data.nowMs) })}>Last night</Link>·
      <Link {...placeOf({ clientId: id })}>Search and export</Link>
      <Refresh onClick={loaded.reload} />
    </span>
  );
  return (
    <Card title="Last messages" aside={buttons}>
      <Await loaded={loaded}>
        {archive =>
          isInUse(archive) ? (
            <ClientMessages search={{ tenant, clientId: id }} round={loaded.atMs} />
          ) : (
            <p class="muted">
              Messages are not recorded, because the <Link {...placeOf({})}>archive</Link> is off.
            </p>
          )
        }
      </Await>
      {loaded.data && <TimelineOffer archive={loaded.data} onChange={loaded.reload} />}
    </Card>
  );
}

function ClientMessages(props: { readonly search: ArchiveSearch; readonly round: unknown }): VNode {
  return (
    <Await loaded={useRepeatedSearch(props.search, props.round)}>
      {search => <ArchivedMessages search={search} perPage={DEVICE_MESSAGES_PER_PAGE} />}
    </Await>
  );
}

function Refresh({ onClick }: { readonly onClick: () => void }): VNode {
  return (
    <button type="button" class="small" onClick={onClick}>
      Refresh
    </button>
  );
}
