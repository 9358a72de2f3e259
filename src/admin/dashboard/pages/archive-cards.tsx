/** The archive's parts of the pages of a topic and of a device. */

import type { ComponentChildren, VNode } from 'preact';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { matches } from '../../../common/topic/topic.js';
import { collectPages } from '../../../integrations/archive/pages.js';
import {
  type ArchiveState,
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
import { linkWith } from '../location.js';
import { useSession } from '../session.js';
import { shownAmount } from '../values/amounts.js';
import { plural, visible } from '../values/format.js';
import { ArchivedMessages } from '../widgets/archive.js';
import { ArchiveChart } from '../widgets/archive-chart.js';
import { Dialog, Tabs } from '../widgets/forms.js';
import { Await, Card, Link, Name, ReadAt } from '../widgets/layout.js';
import { NotReplicated, saveSettings } from './archive-settings.js';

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
  const { from } = useSession().params;
  const fixed = useFixedSearch({ tenant, filter: topic, from });
  const placeOf = useSearchPlace(tenant);
  const isRecorded = loaded.data?.filters.some(filter => matches(filter, topic));
  const mayHaveOld = loaded.data !== undefined && isInUse(loaded.data) && !isRecorded;
  const old = useLoadWith(mayHaveOld ? JSON.stringify([tenant, topic]) : undefined, NEVER, signal =>
    collectPages(readerOf({ tenant, filter: topic, payloadBytesMax: 0 }, signal), { limit: 1 }),
  );
  if (/^\$SYS(\/|$)/.test(topic)) return null;
  const buttons = loaded.data && isInUse(loaded.data) && (
    <span class="row">
      <Link {...placeOf({ filter: topic, from })}>Search and export</Link>
      <ReadAt loaded={fixed} />
    </span>
  );
  return (
    <Card title="Past messages" aside={buttons}>
      <Await loaded={loaded}>
        {archive => (
          <>
            {!isRecorded && (
              <Offer
                archive={archive}
                filter={topic}
                opener="Record this topic"
                text="The archive does not record this topic."
              >
                the messages of <Name text={topic} />
              </Offer>
            )}
            {(isRecorded || old.data?.items[0] || old.error) && (
              <>
                <div class="row">
                  <Tabs
                    label="Period"
                    options={{ ...PERIODS, all: 'Any time' }}
                    current={from ?? 'all'}
                    linkOf={age => linkWith({ from: age === 'all' ? undefined : age })}
                  />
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
            )}
          </>
        )}
      </Await>
    </Card>
  );
}

/** Offers to record one more filter. The children name what the archive then keeps. */
function Offer(props: {
  readonly archive: ArchiveState;
  readonly filter: string;
  readonly opener: string;
  readonly text: string;
  readonly children: ComponentChildren;
}): VNode {
  const { filter, opener } = props;
  const { tenant, source, keepDays, bytesMax } = props.archive;
  const record = async () => {
    // Somebody may have changed the filters since this page has loaded them.
    const { filters, version } = await readArchive(tenant);
    return saveSettings(tenant, { filters: [...filters, filter] }, version);
  };
  return (
    <div class="row">
      <p class="muted offer">
        {props.text}
        {source === 'file' &&
          ` To record it, add ${visible(filter)} to the archive's filters in the configuration file.`}
      </p>
      {useSession().mayChange && source !== 'file' && (
        <Dialog action="Record" opener={opener} title={`${opener}?`} tenant={tenant} onSubmit={record}>
          <p>
            The archive then keeps {props.children} for {plural(keepDays, 'day')}, within the tenant's{' '}
            {shownAmount('bytesMax', bytesMax)} on each node.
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
  const fixed = useFixedSearch({ tenant, clientId: id });
  const placeOf = useSearchPlace(tenant);
  const buttons = loaded.data && isInUse(loaded.data) && (
    <span class="row">
      <Link {...placeOf({ clientId: id, ...lastNight(loaded.data.nowMs) })}>Last night</Link>·
      <Link {...placeOf({ clientId: id })}>Search and export</Link>
      <ReadAt loaded={fixed} />
    </span>
  );
  return (
    <Card title="Last messages" aside={buttons}>
      <Await loaded={loaded}>
        {archive =>
          isInUse(archive) ? (
            <Await loaded={fixed}>
              {search => <ArchivedMessages search={search} perPage={DEVICE_MESSAGES_PER_PAGE} />}
            </Await>
          ) : (
            <p class="muted">
              Messages are not recorded, because the <Link {...placeOf({})}>archive</Link> is off.
            </p>
          )
        }
      </Await>
      {loaded.data && (
        <Offer
          archive={loaded.data}
          filter={EVENTS_FILTER}
          opener="Record timelines"
          text="A timeline shows all connections of a device, and what became of its commands."
        >
          the connections of all the tenant's devices, with their addresses, and the outcomes of their
          commands
        </Offer>
      )}
    </Card>
  );
}
