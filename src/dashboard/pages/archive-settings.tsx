/** The settings of a tenant's archive, its size on each node, and the deletion of its messages. */
import type { VNode } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import type { InputOf } from '../../api/calls.js';
import { localText } from '../../archive/io/dates.js';
import { absentNodes, COUNTED_MESSAGES_MAX, followPages } from '../../archive/pages.js';
import { NOT_REPLICATED, pendingText } from '../../archive/words.js';
import { silenceOf } from '../../clients/words.js';
import { type ArchiveState, dateIn, isInUse, readerOf } from '../archive-search.js';
import type { Loaded } from '../loading.js';
import { call } from '../requests.js';
import { useSession } from '../session.js';
import { amountOf, shownAmount } from '../values/amounts.js';
import { count, plural, size, visible } from '../values/format.js';
import { Amount, Dialog, Input, TextArea, type Values } from '../widgets/forms.js';
import { Await, Badge, Card, Link, Name, Notice } from '../widgets/layout.js';
import { Table } from '../widgets/table.js';

interface ChangeProps {
  readonly archive: ArchiveState;
  readonly onChange: () => void;
}

export function NotReplicated(): VNode {
  return (
    <Notice tone="warn">
      {NOT_REPLICATED} The page <Link to="bridges">Bridges</Link> sets one up.
    </Notice>
  );
}

/** Returns the confirmation, which names the nodes that have not applied the change or cannot record. */
export async function saveSettings(
  tenant: string,
  body: InputOf<'PUT /api/v1/archive'>['body'],
): Promise<string> {
  const { pending, filters, nodes } = await call('PUT /api/v1/archive', { tenant, body });
  const failing = nodes.find(({ problem }) => problem !== undefined);
  if (pending.length > 0) return `The change is stored, but ${pendingText(pending)}.`;
  if (failing) return `The change is stored, but node ${failing.node} has a problem: ${failing.problem}.`;
  return filters.length === 0 ? 'The recording is off.' : 'The recording is on.';
}

export function Recording(props: {
  readonly loaded: Loaded<ArchiveState>;
  readonly onChange: () => void;
}): VNode {
  const { loaded, onChange } = props;
  const { data } = loaded;
  const deletion = useSession().mayChange && data && isInUse(data) && (
    <ArchiveDeletion archive={data} onChange={onChange} />
  );
  return (
    <Card title="Recording" aside={deletion}>
      <Await loaded={loaded}>
        {archive => (
          <>
            <p>
              {archive.filters.length === 0 ? 'Nothing is recorded' : 'The archive is set to record '}
              {archive.filters.map((filter, at) => [at > 0 && ', ', <Name key={filter} text={filter} />])}.
              Files are kept for {plural(archive.keepDays, 'day')}, up to{' '}
              {shownAmount('bytesMax', archive.bytesMax)} on each node.
              {archive.source === 'file' && ' The configuration file sets this.'}
            </p>
            <Sizes nodes={archive.nodes} />
            {archive.unreported.length > 0 && (
              <Notice tone="warn">This is incomplete, because {silenceOf(archive.unreported)}.</Notice>
            )}
          </>
        )}
      </Await>
    </Card>
  );
}

function Sizes({ nodes }: Pick<ArchiveState, 'nodes'>): VNode {
  const stateOf = ({ isRecording, isDeleting, problem }: ArchiveState['nodes'][number]) => (
    <>
      <Badge tone={problem ? 'bad' : isRecording ? 'good' : 'plain'}>
        {problem ? 'lacks messages' : isRecording ? 'recording' : 'off'}
      </Badge>{' '}
      {isDeleting && <Badge tone="warn">deleting</Badge>}
      {problem && <span class="prose">{visible(problem)}</span>}
    </>
  );
  return (
    <Table
      rows={nodes}
      keyOf={({ node }) => node}
      columns={[
        { title: 'Node', cell: ({ node }) => <Name text={node} /> },
        { title: 'State', cell: stateOf },
        { title: 'Oldest message', cell: ({ oldestMs }) => oldestMs !== undefined && localText(oldestMs) },
        { title: 'Size', cell: ({ bytes }) => size(bytes), isNumber: true },
        { title: 'Files', cell: ({ files }) => count(files), isNumber: true },
        {
          title: 'Dropped',
          cell: ({ droppedMessages }) => count(droppedMessages),
          isNumber: true,
          isNeededBy: ({ droppedMessages }) => droppedMessages > 0,
        },
      ]}
      empty={null}
    />
  );
}

export function Settings({ archive, onChange }: ChangeProps): VNode {
  const { tenant, filters, keepDays, bytesMax } = archive;
  const save = async (values: Values) => {
    const confirmation = await saveSettings(tenant, {
      filters: values
        .filters!.split(/\r?\n/)
        .flatMap(line => (filters.includes(line) ? line : line.trim() || [])),
      keepDays: amountOf(values, 'keepDays'),
      bytesMax: amountOf(values, 'bytesMax'),
    });
    onChange();
    return confirmation;
  };
  return (
    <Dialog
      action="Save"
      opener={filters.length === 0 ? 'Start recording' : 'Settings'}
      isPrimary={filters.length === 0}
      title="Settings of the archive"
      tenant={tenant}
      onSubmit={save}
      mainField="filters"
    >
      <TextArea
        label="Topic filters"
        name="filters"
        rows={3}
        value={filters.join('\n')}
        placeholder="plant/#"
        hint="Write one on each line. Without filters, the recording ends, and the files stay until they expire."
      />
      <Amount label="Days to keep" name="keepDays" value={keepDays} min={1} required />
      <Amount
        label="Size on each node"
        name="bytesMax"
        value={bytesMax}
        hint="Beyond either limit, the oldest files are deleted."
        required
      />
      <NotReplicated />
    </Dialog>
  );
}

function ArchiveDeletion({ archive: { tenant }, onChange }: ChangeProps): VNode {
  const counting = useRef<{ readonly beforeMs: number; readonly ended: AbortController } | undefined>(
    undefined,
  );
  const endCount = () => counting.current?.ended.abort();
  useEffect(() => endCount, []);
  const readerBefore = (toMs: number, signal: AbortSignal) =>
    readerOf({ tenant, toMs, payloadBytesMax: 0 }, signal);
  // An age is fixed as a date here, so that the deletion takes no message that was too young for the count.
  const warningFor = async ({ before = '' }: Values) => {
    const { beforeMs, ended } = (counting.current = {
      beforeMs: Math.max(1, dateIn(before)),
      ended: new AbortController(),
    });
    const found = await followPages(readerBefore(beforeMs, ended.signal), { limit: COUNTED_MESSAGES_MAX });
    const isAll = found.cursor === undefined && absentNodes(found).length === 0;
    return `This deletes ${isAll ? '' : 'at least '}${plural(found.messages, 'message')} from before ${localText(beforeMs)}.`;
  };
  const remove = async () => {
    const { beforeMs } = counting.current!;
    const { pending } = await call('DELETE /api/v1/archive/messages', { tenant, beforeMs });
    onChange();
    return pending.length === 0
      ? `Deleted the messages before ${localText(beforeMs)}.`
      : `The deletion is stored, but ${pendingText(pending)}.`;
  };
  return (
    <Dialog
      opener="Delete old messages"
      action="Count"
      warnedAction="Delete"
      title="Delete old messages?"
      tenant={tenant}
      warningFor={warningFor}
      onSubmit={remove}
      onToggle={endCount}
    >
      <p>All nodes delete the archived messages of all topics before this time.</p>
      <Input label="Before" name="before" placeholder="2027-01-03, 30d or now" check={dateIn} required />
    </Dialog>
  );
}
