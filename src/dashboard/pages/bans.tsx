import type { VNode } from 'preact';
import type { Ban } from '../../records/bans.js';
import { visible } from '../format.js';
import { usePages } from '../loading.js';
import { request, withQuery } from '../requests.js';
import { type PageProps, useSession } from '../session.js';
import { Confirm, Form, Input, Select, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { PagedTable } from '../widgets/table.js';

const PER_PAGE = 50;
const KINDS: Readonly<Record<Ban['kind'], string>> = {
  clientId: 'Client id',
  user: 'User',
  address: 'Address or range',
};
const DURATIONS = { 300: '5 minutes', 3600: '1 hour', 86400: '1 day', 604800: '1 week', '': 'For good' };

export function BansPage({ params }: PageProps): VNode {
  const { tenant, mayChange } = useSession();
  const path = withQuery('/api/v1/bans', { tenant });
  const paged = usePages<Ban>(path, PER_PAGE);
  const add = ({ seconds, ...ban }: Values) =>
    request('POST', path, { ...ban, seconds: seconds === '' ? undefined : Number(seconds) }).then(
      paged.reload,
    );
  return (
    <>
      <Heading
        title="Bans"
        about="A ban disconnects the clients that it matches, and refuses them on all nodes."
      />
      {mayChange && (
        <Card title={tenant === undefined ? 'New ban for all tenants' : 'New ban for this tenant'}>
          <Form action="Ban" onSubmit={add} isDangerous>
            <Select label="Kind" name="kind" options={KINDS} />
            <Input label="Who" name="who" value={params.who} required />
            <Select label="Duration" name="seconds" value="3600" options={DURATIONS} />
            <Input label="Reason (optional)" name="reason" />
          </Form>
        </Card>
      )}
      <Card>
        <PagedTable
          paged={paged}
          keyOf={ban => `${ban.tenant}\0${ban.kind}\0${ban.who}`}
          columns={[
            { title: 'Who', cell: ({ who }) => <Name text={who} /> },
            { title: 'Kind', cell: ({ kind }) => KINDS[kind] },
            {
              title: 'Tenant',
              cell: ban => (ban.tenant === undefined ? 'all' : <Name text={ban.tenant} />),
              isOptional: true,
            },
            {
              title: 'Ends',
              cell: ({ untilMs }) => (untilMs === undefined ? 'never' : <When atMs={untilMs} />),
            },
            {
              title: 'Reason',
              cell: ({ reason }) => <bdi class="prose">{visible(reason)}</bdi>,
              isOptional: true,
            },
            { title: 'By', cell: ({ by }) => by, isOptional: true },
            mayChange && { title: '', cell: ban => <Removal ban={ban} onRemoved={paged.reload} /> },
          ]}
          empty={
            <Empty title="Nobody is banned">
              An administrator can ban a client id, a user or addresses such as 10.0.0.0/8.
            </Empty>
          }
        />
      </Card>
    </>
  );
}

function Removal({ ban, onRemoved }: { readonly ban: Ban; readonly onRemoved: () => void }): VNode {
  const target = withQuery(`/api/v1/bans/${ban.kind}/${encodeURIComponent(ban.who)}`, {
    tenant: ban.tenant,
  });
  return (
    <Confirm
      action="Remove"
      question="Remove this ban?"
      onSubmit={() => request('DELETE', target).then(onRemoved)}
    >
      <p>
        <Name text={ban.who} /> may then connect again.
      </p>
    </Confirm>
  );
}
