import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { NEVER, useLoad, usePages } from '../loading.js';
import { call } from '../requests.js';
import { useSession } from '../session.js';
import { visible } from '../values/format.js';
import { Dialog, Input, Select, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { PagedTable } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';

type Ban = ItemOf<'GET /api/v1/bans'>;

const PER_PAGE = 50;
const KINDS: Readonly<Record<Ban['kind'], string>> = {
  clientId: 'Client id',
  user: 'User',
  address: 'Address or range',
};
const DURATIONS = { 300: '5 minutes', 3600: '1 hour', 86400: '1 day', 604800: '1 week', '': 'For good' };

export function BansPage(): VNode {
  const { tenant, caller, mayChange } = useSession();
  const paged = usePages('GET /api/v1/bans', { tenant }, PER_PAGE);
  const removal = (ban: Ban) =>
    (caller.tenant === undefined || ban.tenant !== undefined) && <Removal ban={ban} />;
  return (
    <>
      <Heading
        title="Bans"
        about="A ban disconnects the clients that it matches, and refuses them on all nodes."
      >
        {mayChange && <NewBan tenant={tenant} />}
      </Heading>
      <Card>
        <PagedTable
          paged={paged}
          keyOf={ban => `${ban.tenant}\0${ban.kind}\0${ban.who}`}
          columns={[
            { title: 'Who', cell: ({ who }) => <Name text={who} /> },
            { title: 'Kind', cell: ({ kind }) => KINDS[kind] },
            {
              title: 'Tenant',
              cell: ban => (ban.tenant === undefined ? 'all tenants' : <Name text={ban.tenant} />),
            },
            {
              title: 'Ends',
              cell: ({ untilMs }) => (untilMs === undefined ? 'never' : <When atMs={untilMs} />),
            },
            {
              title: 'Reason',
              cell: ({ reason }) => reason !== '' && <bdi class="prose">{visible(reason)}</bdi>,
            },
            { title: 'By', cell: ({ by }) => by },
            mayChange && { title: '', cell: removal },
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

interface BanProps {
  /** The device whose names the form begins with. */
  readonly clientId?: string;
  readonly tenant: string | undefined;
}

export function NewBan(props: BanProps): VNode {
  const add = async ({ tenant, kind, who = '', seconds, reason }: Values) => {
    const body = { kind: kind as Ban['kind'], who, reason, seconds: seconds ? Number(seconds) : undefined };
    await call('POST /api/v1/bans', { tenant: tenant || undefined, body });
    return `${who} is banned in ${tenant ? `the tenant ${tenant}` : 'all tenants'}.`;
  };
  return (
    <Dialog
      action="Ban"
      title="New ban"
      mainField="who"
      onSubmit={add}
      isPrimary={props.clientId === undefined}
      isDangerous
    >
      <TenantSelect value={props.tenant ?? ''} allowsAll />
      <Target {...props} />
      <Select label="Duration" name="seconds" value="3600" options={DURATIONS} />
      <Input label="Reason (optional)" name="reason" />
    </Dialog>
  );
}

function Target({ clientId, tenant }: BanProps): VNode {
  const [kind, setKind] = useState('clientId');
  const device = useLoad(
    'GET /api/v1/devices/:id',
    clientId === undefined ? undefined : { id: clientId, tenant },
    NEVER,
  );
  const { user, address } = device.data?.connections[0] ?? {};
  return (
    <>
      <Select label="Kind" name="kind" options={KINDS} onChange={setKind} />
      <Input label="Who" name="who" blanks="ask" value={{ clientId, user, address }[kind]} required />
    </>
  );
}

function Removal({ ban: { kind, who, tenant } }: { readonly ban: Ban }): VNode {
  const remove = async () => {
    await call('DELETE /api/v1/bans/:kind/:who', { kind, who, tenant });
    return `The ban of ${who} was removed.`;
  };
  return (
    <Dialog action="Remove" title="Remove this ban?" tenant={tenant} onSubmit={remove} isDangerous>
      <p>
        <Name text={who} /> may then connect again{tenant === undefined && ', in all tenants'}.
      </p>
    </Dialog>
  );
}
