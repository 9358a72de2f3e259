import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { ItemOf } from '../../api/calls.js';
import { useLoad } from '../loading.js';
import { call } from '../requests.js';
import { useSession } from '../session.js';
import { CopyButton } from '../widgets/copy.js';
import { Dialog, Input, Select, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, Name, Notice, When } from '../widgets/layout.js';
import { type Column, LoadedTable } from '../widgets/table.js';
import { TenantSelect } from '../widgets/tenant-choice.js';

type KeyRow = ItemOf<'GET /api/v1/keys'>;

const ROLES: Readonly<Record<KeyRow['role'], string>> = {
  viewer: 'Viewer: reads',
  publisher: 'Publisher: publishes',
  administrator: 'Administrator: everything',
};

const origin = ({ createdAtMs }: KeyRow) =>
  createdAtMs === undefined ? 'in admin.keysFile' : <When atMs={createdAtMs} />;

const COLUMNS: readonly Column<KeyRow>[] = [
  { title: 'Name', cell: ({ name }) => <Name text={name} /> },
  { title: 'Role', cell: ({ role }) => role },
  {
    title: 'Tenant',
    cell: ({ tenant }) => (tenant === undefined ? 'all tenants' : <Name text={tenant} />),
  },
  { title: 'Created', cell: origin },
];

export function KeysPage(): VNode {
  const { tenant: chosen = '' } = useSession();
  const loaded = useLoad('GET /api/v1/keys', {});
  const [made, setMade] = useState<{ name: string; secret: string } | undefined>(undefined);
  const create = async ({ name = '', role, tenant }: Values) => {
    const body = { name, role: role as KeyRow['role'], tenant: tenant || undefined };
    setMade(await call('POST /api/v1/keys', { body }));
  };
  const remove = async (name: string) => {
    await call('DELETE /api/v1/keys/:name', { name });
    if (name === made?.name) setMade(undefined);
    return `The key ${name} was deleted.`;
  };
  const deletion = ({ name, source, tenant }: KeyRow) =>
    source === 'stored' && (
      <Dialog
        action="Delete"
        title={`Delete the key ${name}?`}
        tenant={tenant}
        onSubmit={() => remove(name)}
        isDangerous
      >
        <p>Programs that use it are refused, and its dashboard sessions end.</p>
      </Dialog>
    );
  return (
    <>
      <Heading
        title="API keys"
        about="Programs and people use a key for the HTTP API and for this dashboard."
      >
        <Dialog action="Create key" title="New key" onSubmit={create} isPrimary>
          <Input label="Name" name="name" required />
          <Select label="Role" name="role" options={ROLES} />
          <TenantSelect value={chosen} allowsAll />
        </Dialog>
      </Heading>
      {made && (
        <Notice tone="good">
          <strong>Copy the secret of {made.name} now. It cannot be shown again.</strong>
          <pre class="secret">{made.secret}</pre>
          <CopyButton label="Copy secret" text={() => made.secret} />
        </Notice>
      )}
      <Card>
        <LoadedTable
          loaded={loaded}
          keyOf={({ name, source }) => `${source} ${name}`}
          columns={[...COLUMNS, { title: '', cell: deletion }]}
          empty={
            <Empty title="There are no keys yet">
              Create one for each program or person that needs access.
            </Empty>
          }
        />
      </Card>
    </>
  );
}
