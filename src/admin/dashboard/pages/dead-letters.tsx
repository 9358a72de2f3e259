import type { VNode } from 'preact';
import { servesTenant } from '../../../broker/config/bridge-tenants.js';
import { countAll, type ItemOf } from '../../api/calls.js';
import { NEVER, useLoad, usePages } from '../loading.js';
import { goTo } from '../location.js';
import { call, read } from '../requests.js';
import { DEFAULT_TENANT, type PageProps, useSession } from '../session.js';
import { payloadOf } from '../values/bytes.js';
import { FieldError } from '../values/field-errors.js';
import { count, plural, size, visible } from '../values/format.js';
import { Deletion } from '../widgets/deletion.js';
import { Dialog, Select, type Values } from '../widgets/forms.js';
import { Await, Badge, Card, Empty, Facts, Heading, Link, Name, NameLink, When } from '../widgets/layout.js';
import { Message } from '../widgets/message.js';
import { PayloadPreview } from '../widgets/payload.js';
import { LoadedTable, PagedTable, useTenantColumn } from '../widgets/table.js';
import { announce } from '../widgets/toast.js';

type Source = Pick<ItemOf<'GET /api/v1/dead-letters'>, 'tenant' | 'source'>;

const PAGE = 'dead-letters';
const PER_PAGE = 50;

export function DeadLettersPage({ params: { source, of, number } }: PageProps): VNode {
  const tenant = useSession().tenant ?? of ?? DEFAULT_TENANT;
  if (source === undefined) return <Sources />;
  if (number === undefined) return <Letters tenant={tenant} source={source} />;
  return <Letter tenant={tenant} source={source} number={Number(number)} />;
}

/** Renders how many dead letters a bridge, a sink or a queue keeps, as a link to them. */
export function KeptLetters({
  tenant,
  source,
  all,
}: Source & { readonly all: readonly ItemOf<'GET /api/v1/dead-letters'>[] | undefined }): VNode {
  const rows = all?.filter(one => servesTenant({ tenant }, one.tenant) && one.source === source) ?? [];
  if (rows.length === 0) return <span>{all ? 'none' : 'unknown'}</span>;
  return (
    <Link to={PAGE} params={rows.length === 1 ? { source, of: rows[0]!.tenant } : {}}>
      {count(rows.reduce((sum, row) => sum + row.messages, 0))} kept
    </Link>
  );
}

interface Loss {
  readonly letters: number;
  /** The deletion takes no later letter. */
  readonly selection?: string | undefined;
}

async function countLetters({ tenant, source }: Source, signal: AbortSignal) {
  const { items, ...rest } = await read('GET /api/v1/dead-letters', { tenant, source }, signal);
  return { letters: items[0]?.messages ?? 0, ...rest };
}

function Sources(): VNode {
  const loaded = useLoad('GET /api/v1/dead-letters', { tenant: useSession().tenant });
  const tenantColumn = useTenantColumn();
  const link = ({ source, tenant }: Source) => (
    <NameLink to={PAGE} params={{ source, of: tenant }} text={source} />
  );
  return (
    <>
      <Heading
        title="Dead letters"
        about="Bridges, sinks and queues keep the messages that they have given up. Repair the cause, and send them again."
      />
      <Card>
        <LoadedTable
          loaded={loaded}
          keyOf={({ tenant, source }) => `${tenant}/${source}`}
          columns={[
            { title: 'Bridge, sink or queue', cell: link },
            tenantColumn,
            { title: 'Dead letters', cell: ({ messages }) => count(messages), isNumber: true },
            {
              title: 'Size',
              cell: ({ bytes, bytesMax, isFull }) => (
                <>
                  {isFull && <Badge tone="bad">full</Badge>} {size(bytes)} of {size(bytesMax)}
                </>
              ),
              isNumber: true,
            },
            { title: '', cell: row => <Actions {...row} /> },
          ]}
          empty={<NoLetters />}
        />
      </Card>
    </>
  );
}

function NoLetters(): VNode {
  return (
    <Empty title="There are no dead letters">
      A message appears here when a target or the workers of a queue keep rejecting it.
    </Empty>
  );
}

function Letters({ tenant, source }: Source): VNode {
  const paged = usePages('GET /api/v1/dead-letters/messages', { tenant, source }, PER_PAGE);
  const link = ({ number, topic }: { readonly number: number; readonly topic: string }) => (
    <NameLink to={PAGE} params={{ source, of: tenant, number: String(number) }} text={topic} />
  );
  return (
    <>
      <Heading
        title={`Dead letters of ${visible(source)}`}
        about="The oldest come first. A topic opens its dead letter."
      >
        {paged.data?.items[0] && <Actions tenant={tenant} source={source} />}
      </Heading>
      <Card>
        <PagedTable
          paged={paged}
          keyOf={({ number }) => number}
          columns={[
            { title: 'Topic', cell: link },
            { title: 'Payload', cell: letter => <PayloadPreview payload={payloadOf(letter)} /> },
            { title: 'Reason', cell: ({ reason }) => <div class="prose reason">{visible(reason)}</div> },
            {
              title: 'Publisher',
              cell: ({ clientId }) => clientId && <Name text={clientId} />,
              isOptional: true,
            },
            { title: 'Published', cell: ({ publishedAtMs }) => <When atMs={publishedAtMs} /> },
          ]}
          empty={<NoLetters />}
        />
      </Card>
    </>
  );
}

function Letter({ tenant, source, number }: Source & { readonly number: number }): VNode {
  const loaded = useLoad('GET /api/v1/dead-letters/message', { tenant, source, number }, NEVER);
  const back = () => goTo(PAGE, { source, of: tenant });
  return (
    <>
      <Heading title={`Dead letter ${number} of ${visible(source)}`}>
        {loaded.data && <Actions tenant={tenant} source={source} number={number} onChanged={back} />}
      </Heading>
      <Card>
        <Await loaded={loaded}>
          {letter => (
            <>
              <Facts
                facts={{
                  Reason: <Name text={letter.reason} />,
                  'Given up': <When atMs={letter.givenUpAtMs} />,
                  Topic: <Name text={letter.topic} />,
                  Publisher: letter.clientId && <Name text={letter.clientId} />,
                  User: letter.user && <Name text={letter.user} />,
                  Id: <Name text={letter.id} />,
                }}
              />
              <Message message={letter} />
            </>
          )}
        </Await>
      </Card>
    </>
  );
}

/** Renders the list of the bridges, sinks and queues that can take dead letters. A tenant's key may use only its queues. */
function Receivers({ tenant, source }: Source): VNode {
  const isBound = useSession().caller.tenant !== undefined;
  const bridges = useLoad('GET /api/v1/bridges', isBound ? undefined : { tenant }, NEVER);
  const queues = useLoad('GET /api/v1/queues', { tenant }, NEVER);
  const names = [
    ...(bridges.data?.items ?? []).map(({ name }) => name),
    ...(queues.data?.items ?? []).map(({ name }) => `queue/${name}`),
  ];
  const isGone = (isBound || bridges.data) && queues.data && !names.includes(source);
  const first = isGone ? '' : source;
  const options = [...new Set([first, ...names])].map(name => [name, name || 'Choose one'] as const);
  const hint = isGone && `${visible(source)} no longer exists.`;
  return (
    <Select label="To the bridge, sink or queue" name="to" value={first} options={options} hint={hint} />
  );
}

/** Renders the buttons for one dead letter, or for all of a source. */
function Actions(
  props: Source & { readonly number?: number; readonly onChanged?: () => void },
): VNode | null {
  const { tenant, source, number } = props;
  const { mayChange, caller } = useSession();
  if (!mayChange || (caller.tenant !== undefined && !source.startsWith('queue/'))) return null;
  const [all, which] =
    number === undefined ? [' all', `all dead letters of ${source}`] : ['', 'this dead letter'];
  const change = async (step: Parameters<typeof countAll>[0], onCount: (count: number) => void) => {
    const letters = await countAll(step, onCount);
    props.onChanged?.();
    return plural(letters, 'dead letter');
  };
  const resend = async ({ to }: Values) => {
    if (!to) throw new FieldError('to', 'choose one, or first add it under Bridges or Queues');
    const letters = await change(
      cursor => call('POST /api/v1/dead-letters/resend', { tenant, body: { source, number, to, cursor } }),
      count => announce(`Sent ${plural(count, 'dead letter')} again so far…`),
    );
    return `Sent ${letters} again.`;
  };
  const remove = async ({ selection }: Loss, _version: unknown, onProgress: (text: string) => void) => {
    const letters = await change(
      (cursor = selection) =>
        call('DELETE /api/v1/dead-letters/messages', { tenant, source, number, cursor }),
      count => onProgress(`Deleted ${plural(count, 'dead letter')} so far…`),
    );
    return `Deleted ${letters}.`;
  };
  return (
    <>
      <Dialog
        action={`Send${all} again`}
        title={`Send ${which} again?`}
        tenant={tenant}
        onSubmit={resend}
        mainField="to"
        isPrimary
      >
        <p>No other subscriber gets them again. A message that still fails comes back here.</p>
        <Receivers tenant={tenant} source={source} />
      </Dialog>{' '}
      <Deletion<Loss>
        action={`Delete${all}`}
        title={`Delete ${which}?`}
        tenant={tenant}
        target={source}
        count={async signal => (number === undefined ? countLetters(props, signal) : { letters: 1 })}
        onSubmit={remove}
      >
        {({ letters }) => (
          <p>
            This deletes <strong>{plural(letters, 'dead letter')}</strong>, and cannot be undone.
            {number === undefined && ' Those that arrive meanwhile are kept.'}
          </p>
        )}
      </Deletion>
    </>
  );
}
