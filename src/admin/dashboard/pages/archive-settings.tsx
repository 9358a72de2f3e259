/** The settings of a tenant's archive, its size on each node, and the deletion of its messages. */
import type { VNode } from 'preact';
import { useRef } from 'preact/hooks';
import { SIZE_BYTES } from '../../../broker/config/archive-limits.js';
import { localText } from '../../../common/base/io/date-text.js';
import { silenceOf } from '../../../common/clients/words.js';
import { awaitPending, type Count, countText, uncountedText } from '../../../integrations/archive/changes.js';
import { parseTime } from '../../../integrations/archive/io/typed-times.js';
import { pastDateOf } from '../../../integrations/archive/ranges.js';
import {
  doubtAbout,
  leftText,
  NOT_REPLICATED,
  nodesText,
  pendingText,
} from '../../../integrations/archive/words.js';
import type { InputOf } from '../../api/calls.js';
import { type ArchiveState, isInUse, readArchive } from '../archive-search.js';
import type { Loaded } from '../loading.js';
import { call, messageOf } from '../requests.js';
import { useSession } from '../session.js';
import { amountOf, shownAmount } from '../values/amounts.js';
import { count, plural, size, visible } from '../values/format.js';
import { Amount, Dialog, Input, TextArea, type Values } from '../widgets/forms.js';
import { Await, Badge, Card, Link, Name, Notice } from '../widgets/layout.js';
import { Table } from '../widgets/table.js';
import { announce } from '../widgets/toast.js';

const POLL_MS = 1000;

interface ChangeProps {
  readonly archive: ArchiveState;
}

export function NotReplicated(): VNode {
  return (
    <Notice tone="warn">
      {NOT_REPLICATED} The page <Link to="bridges">Bridges</Link> sets one up.
    </Notice>
  );
}

/** Waits for the nodes that are still applying a stored change, and returns those that cannot do so now. */
function awaitNodes(tenant: string, pending: readonly string[]): Promise<readonly string[]> {
  const readNodes = async () => (await readArchive(tenant)).nodes;
  return awaitPending(pending, readNodes, busy => {
    announce(`The change is stored. Waiting for ${nodesText(busy)}…`);
    return new Promise(resolve => setTimeout(resolve, POLL_MS));
  });
}

/** Returns the confirmation, which names the nodes that have not applied the change or cannot record. */
export async function saveSettings(
  tenant: string,
  body: InputOf<'PUT /api/v1/archive'>['body'],
  ifMatch: string | undefined,
  accept?: string,
): Promise<string> {
  const { filters, nodes, ...stored } = await call('PUT /api/v1/archive', { tenant, body, ifMatch, accept });
  const pending = await awaitNodes(tenant, stored.pending);
  const failing = nodes.find(({ problem }) => problem !== undefined);
  if (pending.length > 0) return `The change is stored, but ${pendingText(pending)}.`;
  if (failing) return `The change is stored, but node ${failing.node} has a problem: ${failing.problem}.`;
  return `The recording is ${filters.length === 0 ? 'off' : 'on'}.`;
}

export function Recording(props: { readonly loaded: Loaded<ArchiveState> }): VNode {
  const { loaded } = props;
  const { data } = loaded;
  const deletion = useSession().mayChange && data && isInUse(data) && <ArchiveDeletion archive={data} />;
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
            {archive.left.length > 0 && (
              <Notice tone="warn">{visible(messageOf(leftText(archive.left)))}</Notice>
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

export function Settings({ archive }: ChangeProps): VNode {
  const { tenant, filters, keepDays, bytesMax } = archive;
  // A recorded filter with a line break is shown in quotes, and stays as it is unless its line is edited.
  const recorded = new Map(filters.map(one => [/[\r\n]/.test(one) ? JSON.stringify(one) : one, one]));
  const bodyOf = (values: Values) => ({
    filters: values.filters!.split(/\r?\n/).flatMap(line => recorded.get(line) ?? (line.trim() || [])),
    keepDays: amountOf(values, 'keepDays'),
    bytesMax: amountOf(values, 'bytesMax'),
  });
  const preview = async (values: Values) => {
    const body = bodyOf(values);
    const [doubt] = body.filters.flatMap(one => (filters.includes(one) ? [] : (doubtAbout(one) ?? [])));
    const details =
      doubt && `${visible(doubt)}. Write each filter on its own line, unless your topics do have this name.`;
    return { ...(await call('PUT /api/v1/archive', { tenant, body, dryRun: true })), details };
  };
  const save = (values: Values, ifMatch: string | undefined, accept: string) =>
    saveSettings(tenant, bodyOf(values), ifMatch, accept);
  return (
    <Dialog
      action="Save"
      opener={filters.length === 0 ? 'Start recording' : 'Settings'}
      isPrimary={filters.length === 0}
      title="Settings of the archive"
      tenant={tenant}
      version={archive.version}
      preview={preview}
      warnedAction="Save anyway"
      onSubmit={save}
      mainField="filters"
    >
      <TextArea
        label="Topic filters"
        name="filters"
        rows={3}
        value={[...recorded.keys()].join('\n')}
        placeholder="plant/#"
        hint="Write one on each line. Without filters, the recording ends, and the files stay until they expire."
      />
      <Amount label="Days to keep" name="keepDays" value={keepDays} min={1} required />
      <Amount
        label="Size on each node"
        name="bytesMax"
        value={bytesMax}
        min={SIZE_BYTES.min}
        hint="Beyond either limit, the oldest files are deleted."
        required
      />
      <NotReplicated />
    </Dialog>
  );
}

function ArchiveDeletion({ archive: { tenant } }: ChangeProps): VNode {
  const counted = useRef<{ readonly beforeMs: number; readonly loss: Count } | undefined>(undefined);
  // An age is fixed as a date here, so that the deletion takes no message that was too young for the count.
  const warningFor = async ({ before = '' }: Values) => {
    const beforeMs = Math.max(1, pastDateOf(parseTime(before), (await readArchive(tenant)).nowMs));
    const loss = await call('GET /api/v1/archive/count', { tenant, beforeMs });
    counted.current = { beforeMs, loss };
    return `This deletes ${countText(loss)} from before ${localText(beforeMs)}.${uncountedText(loss)}`;
  };
  const remove = async () => {
    const { beforeMs, loss } = counted.current!;
    const stored = await call('DELETE /api/v1/archive/messages', { tenant, beforeMs });
    const pending = await awaitNodes(tenant, stored.pending);
    return pending.length === 0
      ? `Deleted ${countText(loss)} from before ${localText(beforeMs)}.`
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
    >
      <p>All nodes delete the archived messages of all topics before this time.</p>
      <Input label="Before" name="before" placeholder="2027-01-03, 30d or now" check={parseTime} required />
    </Dialog>
  );
}
