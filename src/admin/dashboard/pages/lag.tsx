import type { VNode } from 'preact';
import type { ResultOf } from '../../api/calls.js';
import type { Amounts, Lag } from '../../ops/lag/readings.js';
import { ageText, membersText, outlookText } from '../../ops/lag/words.js';
import { useLoad } from '../loading.js';
import { goTo, linkWith } from '../location.js';
import { type PageProps, useSession } from '../session.js';
import { compact, count, plural, size } from '../values/format.js';
import { SettingChange } from '../widgets/deletion.js';
import { Input, Tabs } from '../widgets/forms.js';
import { Await, Badge, Card, ClientLink, Empty, Facts, Heading, Name, NameLink } from '../widgets/layout.js';
import { Search } from '../widgets/search.js';
import { type Column, Table, useTenantColumn } from '../widgets/table.js';

type Details = ResultOf<'GET /api/v1/lag/:kind/:name'>;

const KINDS = { group: 'Groups', queue: 'Queues', sink: 'Sinks', bridge: 'Bridges', session: 'Sessions' };
const TONES = { current: 'good', shrinking: 'accent', behind: 'warn' } as const;

const AMOUNTS: Column<Amounts>[] = [
  { title: 'Waiting', cell: waitingText, isNumber: true },
  { title: 'Size', cell: ({ bytes }) => (bytes === 0 ? '–' : size(bytes)), isNumber: true },
  { title: 'Oldest', cell: amounts => ageText(amounts) ?? '–', isNumber: true },
];

function waitingText({ messages, isEstimate }: Amounts): string {
  return `${isEstimate ? '~' : ''}${count(messages)}`;
}

function rateText(rate: number | undefined): string {
  return rate === undefined ? '–' : `${compact(rate)}/s`;
}

function kindOf(text = ''): Lag['kind'] | undefined {
  return Object.hasOwn(KINDS, text) ? (text as Lag['kind']) : undefined;
}

function Outlook({ lag }: { readonly lag: Lag }): VNode {
  return <Badge tone={TONES[lag.state]}>{outlookText(lag)}</Badge>;
}

function LagLink({ lag: { tenant, kind, name } }: { readonly lag: Lag }): VNode {
  if (kind === 'session') return <ClientLink clientId={name} tenant={tenant} />;
  if (kind === 'sink' || kind === 'bridge') return <NameLink to="bridges" text={name} />;
  return <NameLink to="backlog" params={{ kind, name, of: tenant }} text={name} />;
}

export function LagPage({ params }: PageProps): VNode {
  const { tenant } = useSession();
  const [kind, text = ''] = [kindOf(params.kind), params.text];
  const loaded = useLoad('GET /api/v1/lag', { tenant, kind, contains: text });
  const columns: (Column<Lag> | false)[] = [
    { title: 'Name', cell: lag => <LagLink lag={lag} /> },
    { title: 'Kind', cell: lag => lag.kind },
    useTenantColumn(),
    ...AMOUNTS,
    { title: 'In', cell: lag => rateText(lag.inPerSecond), isNumber: true },
    { title: 'Out', cell: lag => rateText(lag.outPerSecond), isNumber: true },
    { title: 'Outlook', cell: lag => <Outlook lag={lag} /> },
    { title: 'Members', cell: membersText },
  ];
  const empty = (
    <Empty title={text === '' && kind === undefined ? 'Nothing has a backlog' : 'No backlog matches'}>
      Shared groups, queues, sinks and bridges appear here, and so do the sessions with the longest queues.
    </Empty>
  );
  return (
    <>
      <Heading title="Lag" about="The messages that wait for an acknowledgement, the oldest backlog first.">
        <Tabs
          label="Kind"
          options={{ all: 'All', ...KINDS }}
          current={kind ?? 'all'}
          linkOf={one => linkWith({ kind: one })}
        />
      </Heading>
      <Card>
        <Search values={{ text }} fields={<Input label="Name contains" name="text" />}>
          <Await loaded={loaded}>
            {({ items, total }) => (
              <>
                <Table rows={items} columns={columns} keyOf={keyOf} empty={empty} />
                {total > items.length && (
                  <p class="muted">
                    These are {count(items.length)} of {count(total)}. Search to find another.
                  </p>
                )}
              </>
            )}
          </Await>
        </Search>
      </Card>
    </>
  );
}

function keyOf({ tenant, kind, name }: Lag): string {
  return JSON.stringify([tenant, kind, name]);
}

export function BacklogPage({ params: { name = '', kind, of } }: PageProps): VNode {
  const { tenant, mayChange } = useSession();
  const input = { tenant: of ?? tenant, kind: kindOf(kind) ?? 'group', name };
  const loaded = useLoad('GET /api/v1/lag/:kind/:name', input);
  const { data } = loaded;
  return (
    <>
      <Heading title={<Name text={name} />} about={data && `A ${data.kind} of the tenant ${data.tenant}.`}>
        {mayChange && data?.kind === 'group' && data.connectedMembers === 0 && (
          <SettingChange
            action="End the group"
            title="End this group?"
            tenant={data.tenant}
            route="DELETE /api/v1/lag/group/:name"
            input={{ name, tenant: data.tenant }}
            onDone={() => {
              goTo('lag', { tenant });
              return 'The group has ended.';
            }}
          />
        )}
      </Heading>
      <Await loaded={loaded}>{details => <Backlog details={details} />}</Await>
    </>
  );
}

function Backlog({ details }: { readonly details: Details }): VNode {
  const { tenant, members, connectedMembers, offlineMembers } = details;
  const unlisted = connectedMembers + offlineMembers - members.length;
  const columns: Column<Details['members'][number]>[] = [
    { title: 'Client id', cell: ({ clientId }) => <ClientLink clientId={clientId} tenant={tenant} /> },
    {
      title: 'State',
      cell: ({ connected }) => (
        <Badge tone={connected ? 'good' : 'plain'}>{connected ? 'connected' : 'offline'}</Badge>
      ),
    },
    ...(details.kind === 'queue' ? [{ ...AMOUNTS[0]!, title: 'Jobs in flight' }] : AMOUNTS),
  ];
  return (
    <>
      <Card title="Backlog" aside={<Outlook lag={details} />}>
        <Facts
          facts={{
            Waiting: waitingText(details),
            Size: size(details.bytes),
            Oldest: ageText(details) ?? 'none',
            In: rateText(details.inPerSecond),
            Out: rateText(details.outPerSecond),
          }}
        />
      </Card>
      <Card title="Members" aside={<span class="muted">{membersText(details)}</span>}>
        <Table
          rows={members}
          columns={columns}
          keyOf={({ clientId }) => clientId}
          empty={<Empty title="The queue has no worker">Its jobs wait until one subscribes.</Empty>}
        />
        {unlisted > 0 && (
          <p class="muted">This leaves out {plural(unlisted, 'member')} with smaller parts.</p>
        )}
      </Card>
    </>
  );
}
