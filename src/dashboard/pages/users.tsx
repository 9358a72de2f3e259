import type { VNode } from 'preact';
import { useRef } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { joinLogin } from '../../plugin/login-name.js';
import { usePages } from '../loading.js';
import { goTo } from '../location.js';
import { call, readList } from '../requests.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { Checkbox, Dialog, Form, Input, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { PagedTable, useTenantColumn } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';
import { useLoginOffer } from './chains.js';
import { Rules } from './rules.js';

type User = ItemOf<'GET /api/v1/users'>;

const PER_PAGE = 20;

export function UsersPage({ params: { text } }: PageProps): VNode {
  const rules = useRef<HTMLDivElement>(null);
  return (
    <>
      <Heading
        title="Users and access rules"
        about="The users and permissions that are stored in the broker."
      >
        <button type="button" onClick={() => rules.current!.scrollIntoView()}>
          Go to the rules
        </button>
      </Heading>
      <Card>
        <Form action="Search" onSubmit={values => goTo('users', values)}>
          <Input label="Find users and rules" name="text" value={text} placeholder="a part of a name" />
        </Form>
      </Card>
      <Users nameContains={text} />
      <div ref={rules}>
        <Rules nameContains={text} />
      </div>
    </>
  );
}

async function warningFor({ tenant, name }: Values): Promise<string | false> {
  const { items } = await readList('GET /api/v1/users', { tenant });
  return (
    items.some(user => user.name === name) &&
    'This user exists. The new password replaces the old one, and the clients of the user are disconnected if the two differ.'
  );
}

function PasswordFields({ scram }: { readonly scram: boolean }): VNode {
  return (
    <>
      <Input label="Password" name="password" type="password" autocomplete="new-password" required />
      <Checkbox label="Allow SCRAM" name="scram" isChecked={scram} />
    </>
  );
}

function NewUser({ onSubmit }: { readonly onSubmit: (values: Values) => unknown }): VNode {
  return (
    <Dialog
      action="Add user"
      title="New user"
      mainField="name"
      onSubmit={onSubmit}
      warningFor={warningFor}
      isPrimary
    >
      <TenantSelect value={useOneTenant()} />
      <Input label="Name" name="name" required />
      <PasswordFields scram={false} />
    </Dialog>
  );
}

function Users({ nameContains }: { readonly nameContains: string | undefined }): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages('GET /api/v1/users', { tenant, nameContains }, PER_PAGE);
  const offer = useLoginOffer(paged.data?.items.length ?? 0, paged.reload);
  const set = async ({ tenant, name = '', password = '', scram }: Values) => {
    const body = { password, scram: scram !== undefined };
    const user = await call('PUT /api/v1/users/:name', { tenant, name, body });
    paged.reload();
    return `The password of ${user.name} in the tenant ${user.tenant} is set. The user logs in as ${joinLogin(user.tenant, user.name)}.`;
  };
  const remove = async ({ tenant, name }: User) => {
    await call('DELETE /api/v1/users/:name', { tenant, name });
    paged.reload();
    return `The user ${name} was deleted.`;
  };
  const actions = (user: User) => {
    const { tenant, name } = user;
    const effect = (
      <p>
        The clients of <Name text={name} /> are disconnected.
      </p>
    );
    return (
      <>
        <Dialog
          action="Set password"
          title="New password"
          tenant={tenant}
          onSubmit={values => set({ ...values, tenant, name })}
        >
          {effect}
          <PasswordFields scram={user.scram} />
        </Dialog>{' '}
        <Dialog
          action="Delete"
          title="Delete this user?"
          tenant={tenant}
          onSubmit={() => remove(user)}
          isDangerous
        >
          {effect}
        </Dialog>
      </>
    );
  };
  return (
    <Card title="Users" aside={mayChange && <NewUser onSubmit={set} />}>
      <PagedTable<User>
        paged={paged}
        notice={offer}
        keyOf={user => `${user.tenant}/${user.name}`}
        columns={[
          { title: 'User', cell: ({ name }) => <Name text={name} /> },
          useTenantColumn(),
          { title: 'Logs in as', cell: ({ tenant, name }) => <Name text={joinLogin(tenant, name)} /> },
          { title: 'SCRAM', cell: ({ scram }) => (scram ? 'yes' : 'no') },
          { title: 'Changed', cell: ({ changedAtMs }) => <When atMs={changedAtMs} /> },
          mayChange && { title: '', cell: actions },
        ]}
        empty={
          nameContains ? (
            <Empty title="No user matches">Search for a part of the name, without the tenant.</Empty>
          ) : (
            <Empty title="There are no stored users">A user of a tenant logs in as TENANT/USER.</Empty>
          )
        }
      />
    </Card>
  );
}
