import type { VNode } from 'preact';
import { useRef } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { NO_VERSION } from '../../base/no-version.js';
import { joinLogin } from '../../plugin/login-name.js';
import { usePages } from '../loading.js';
import { goTo } from '../location.js';
import { call } from '../requests.js';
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

function PasswordFields({ scram }: { readonly scram: boolean }): VNode {
  return (
    <>
      <Input label="Password" name="password" type="password" autocomplete="new-password" required />
      <Checkbox label="Allow SCRAM" name="scram" isChecked={scram} />
    </>
  );
}

function NewUser({
  onSubmit,
}: {
  readonly onSubmit: (values: Values, ifMatch: string | undefined) => unknown;
}): VNode {
  return (
    <Dialog
      action="Add user"
      title="New user"
      mainField="name"
      onSubmit={onSubmit}
      version={NO_VERSION}
      existsText="This user exists. The new password replaces the old one, and the clients that have logged in with the old one are disconnected."
      isPrimary
    >
      <TenantSelect value={useOneTenant()} />
      <Input label="Name" name="name" required />
      <PasswordFields scram={false} />
    </Dialog>
  );
}

interface ActionProps {
  readonly user: User;
  readonly isInForce: boolean;
  readonly set: (values: Values, ifMatch: string | undefined) => unknown;
  readonly onChanged: () => void;
}

function UserActions({ user, isInForce, set, onChanged }: ActionProps): VNode {
  const remove = async ({ tenant, name }: User, ifMatch: string | undefined) => {
    await call('DELETE /api/v1/users/:name', { tenant, name, ifMatch });
    onChanged();
    return `The user ${name} was deleted.`;
  };
  const { tenant, name } = user;
  const effect = !isInForce ? (
    <p>Nobody is disconnected, because the stored users are not in force.</p>
  ) : (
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
        version={user.version}
        onSubmit={(values, ifMatch) => set({ ...values, tenant, name }, ifMatch)}
      >
        {effect}
        <PasswordFields scram={user.scram} />
      </Dialog>{' '}
      <Dialog
        action="Delete"
        title="Delete this user?"
        tenant={tenant}
        version={user.version}
        onSubmit={(_, ifMatch) => remove(user, ifMatch)}
        isDangerous
      >
        {effect}
        <p>
          The access rules for <Name text={name} /> stay, and will apply to a new user of that name.
        </p>
      </Dialog>
    </>
  );
}

function Users({ nameContains }: { readonly nameContains: string | undefined }): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages('GET /api/v1/users', { tenant, nameContains }, PER_PAGE);
  const offer = useLoginOffer(paged.data?.items.length ?? 0, paged.reload);
  const set = async ({ tenant, name = '', password = '', scram }: Values, ifMatch: string | undefined) => {
    const body = { password, scram: scram !== undefined };
    const user = await call('PUT /api/v1/users/:name', { tenant, name, body, ifMatch });
    paged.reload();
    return `The password of ${user.name} in the tenant ${user.tenant} is set. The user logs in as ${joinLogin(user.tenant, user.name)}.`;
  };
  // The list has a warning while no listener consults the stored users.
  const actions = (user: User) => (
    <UserActions user={user} isInForce={!paged.data?.warnings} set={set} onChanged={paged.reload} />
  );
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
