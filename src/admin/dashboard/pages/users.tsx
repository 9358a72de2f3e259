import type { VNode } from 'preact';
import { useRef } from 'preact/hooks';
import { NO_VERSION } from '../../../common/base/no-version.js';
import { joinLogin } from '../../../common/plugin/login-name.js';
import type { ItemOf } from '../../api/calls.js';
import { usePages } from '../loading.js';
import { call } from '../requests.js';
import { type PageProps, useOneTenant, useSession } from '../session.js';
import { SettingChange } from '../widgets/deletion.js';
import { Checkbox, Dialog, Input, type Values } from '../widgets/forms.js';
import { Button, Card, Empty, Heading, Name, When } from '../widgets/layout.js';
import { Search } from '../widgets/search.js';
import { PagedTable, useTenantColumn } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';
import { useLoginAdvice } from './chains.js';
import { Rules } from './rules.js';

type User = ItemOf<'GET /api/v1/users'>;

const PER_PAGE = 20;

export function UsersPage({ params: { text } }: PageProps): VNode {
  const rules = useRef<HTMLDivElement>(null);
  const field = <Input label="Find users and rules" name="text" placeholder="a part of a name" />;
  return (
    <>
      <Heading
        title="Users and access rules"
        about="The users and permissions that are stored in the broker."
      >
        <Button onClick={() => rules.current!.scrollIntoView()}>Go to the rules</Button>
      </Heading>
      <Search values={{ text }} fields={field} isCard>
        <Users nameContains={text} />
        <div ref={rules}>
          <Rules nameContains={text} />
        </div>
      </Search>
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
  readonly set: (values: Values, ifMatch: string | undefined, accept?: string) => unknown;
}

function UserActions({ user: { tenant, name, version, scram }, set }: ActionProps): VNode {
  return (
    <>
      <Dialog
        action="Set password"
        title={
          <>
            New password for <Name text={name} />
          </>
        }
        tenant={tenant}
        version={version}
        onSubmit={(values, ...conditions) => set({ ...values, tenant, name }, ...conditions)}
      >
        <PasswordFields scram={scram} />
      </Dialog>{' '}
      <SettingChange
        action="Delete"
        title="Delete this user?"
        tenant={tenant}
        version={version}
        route="DELETE /api/v1/users/:name"
        input={{ tenant, name }}
        onDone={() => `The user ${name} was deleted.`}
      >
        <p>
          The access rules for <Name text={name} /> stay, and will apply to a new user of that name.
        </p>
      </SettingChange>
    </>
  );
}

function Users({ nameContains }: { readonly nameContains: string | undefined }): VNode {
  const { tenant, mayChange } = useSession();
  const paged = usePages('GET /api/v1/users', { tenant, nameContains }, PER_PAGE);
  const advice = useLoginAdvice(paged.data?.items.length ?? 0);
  const set = async (
    { tenant, name = '', password = '', scram }: Values,
    ifMatch: string | undefined,
    accept?: string,
  ) => {
    const body = { password, scram: scram !== undefined };
    const user = await call('PUT /api/v1/users/:name', { tenant, name, body, ifMatch, accept });
    return `The password of ${user.name} in the tenant ${user.tenant} is set. The user logs in as ${joinLogin(user.tenant, user.name)}.`;
  };
  const actions = (user: User) => <UserActions user={user} set={set} />;
  return (
    <Card title="Users" aside={mayChange && <NewUser onSubmit={(values, ifMatch) => set(values, ifMatch)} />}>
      <PagedTable<User>
        paged={paged}
        notice={advice}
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
