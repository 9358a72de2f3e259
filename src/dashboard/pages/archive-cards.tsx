/** The archive's parts of the pages of a topic and of a device. */
import type { VNode } from 'preact';
import {
  type ArchiveState,
  isInUse,
  lastNight,
  readArchive,
  useArchive,
  useSearchPlace,
} from '../archive-search.js';
import { useSession } from '../session.js';
import { shownAmount } from '../values/amounts.js';
import { plural } from '../values/format.js';
import { matches } from '../values/live-tree.js';
import { ArchiveChart, ArchivedMessages } from '../widgets/archive.js';
import { Dialog } from '../widgets/forms.js';
import { Await, Card, Link, Name } from '../widgets/layout.js';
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
  const placeOf = useSearchPlace(tenant);
  if (/^\$SYS(\/|$)/.test(topic)) return null;
  const search = { tenant, filter: topic };
  const isRecorded = loaded.data?.filters.some(filter => matches(filter, topic));
  const buttons = loaded.data && isInUse(loaded.data) && (
    <span class="row">
      <Link {...placeOf({ filter: topic })}>Search and export</Link>
      {isRecorded && <Refresh onClick={loaded.reload} />}
    </span>
  );
  return (
    <Card title="Past messages" aside={buttons}>
      <Await loaded={loaded}>
        {archive =>
          isRecorded ? (
            <>
              <ArchiveChart key={`chart ${loaded.atMs}`} search={search} />
              <ArchivedMessages key={loaded.atMs} search={search} perPage={TOPIC_MESSAGES_PER_PAGE} />
            </>
          ) : (
            <Unrecorded topic={topic} archive={archive} onChange={loaded.reload} />
          )
        }
      </Await>
    </Card>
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
    const { filters } = await readArchive(tenant);
    const confirmation = await saveSettings(tenant, { filters: [...filters, topic] });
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

export function DeviceMessages({ id, tenant }: { readonly id: string; readonly tenant: string }): VNode {
  const loaded = useArchive(tenant);
  const placeOf = useSearchPlace(tenant);
  const buttons = loaded.data && isInUse(loaded.data) && (
    <span class="row">
      <Link {...placeOf({ clientId: id, ...lastNight() })}>Last night</Link>·
      <Link {...placeOf({ clientId: id })}>Search and export</Link>
      <Refresh onClick={loaded.reload} />
    </span>
  );
  return (
    <Card title="Last messages" aside={buttons}>
      <Await loaded={loaded}>
        {archive =>
          isInUse(archive) ? (
            <ArchivedMessages
              key={loaded.atMs}
              search={{ tenant, clientId: id }}
              perPage={DEVICE_MESSAGES_PER_PAGE}
            />
          ) : (
            <p class="muted">
              Messages are not recorded, because the <Link {...placeOf({})}>archive</Link> is off.
            </p>
          )
        }
      </Await>
    </Card>
  );
}

function Refresh({ onClick }: { readonly onClick: () => void }): VNode {
  return (
    <button type="button" class="small" onClick={onClick}>
      Refresh
    </button>
  );
}
