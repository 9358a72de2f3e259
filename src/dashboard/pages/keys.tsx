import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import type { KeyRow } from '../../ops/access/key-routes.js';
import { useLoad } from '../loading.js';
import { request } from '../requests.js';
import { Confirm, Form, Input, Select, type Values } from '../widgets/forms.js';
import { Await, Card, Empty, Heading, Name, Notice, When } from '../widgets/layout.js';
import { Table } from '../widgets/table.js';

const KEYS = '/api/v1/keys';
const ROLES: Readonly<Record<KeyRow['role'], string>> = {
  viewer: 'Viewer: reads',
  publisher: 'Publisher: publishes',
  administrator: 'Administrator: everything',
};

export function KeysPage(): VNode {
  const loaded = useLoad<{ items: KeyRow[] }>(KEYS);
  const [made, setMade] = useState<{ name: string; secret: string } | undefined>(undefined);
  const create = async ({ name, role, tenant }: Values) => {
    setMade(await request<typeof made>('POST', KEYS, { name, role, tenant: tenant || undefined }));
    loaded.reload();
  };
  const deletion = ({ name, source }: KeyRow) =>
    source === 'stored' && (
      <Confirm
        action="Delete"
        question={`Delete the key ${name}?`}
        onSubmit={() => request('DELETE', `${KEYS}/${name}`).then(loaded.reload)}
      >
        <p>Programs that use it are refused, and its dashboard sessions end.</p>
      </Confirm>
    );
  const origin = ({ createdAtMs }: KeyRow) =>
    createdAtMs === undefined ? 'in admin.keysFile' : <When atMs={createdAtMs} />;
  return (
    <>
      <Heading
        title="API keys"
        about="Programs and people use a key for the HTTP API and for this dashboard."
      />
      <Card title="New key">
        <Form action="Create" onSubmit={create}>
          <Input label="Name" name="name" required />
          <Select label="Role" name="role" options={ROLES} />
          <Input label="Only for the tenant (optional)" name="tenant" />
        </Form>
        {made && (
          <Notice tone="good">
            <strong>Copy the secret of {made.name} now. It cannot be shown again.</strong>
            <pre class="secret">{made.secret}</pre>
          </Notice>
        )}
      </Card>
      <Card>
        <Await loaded={loaded}>
          {({ items }) => (
            <Table
              rows={items}
              keyOf={({ name, source }) => `${source} ${name}`}
              columns={[
                { title: 'Name', cell: ({ name }) => <Name text={name} /> },
                { title: 'Role', cell: ({ role }) => role },
                {
                  title: 'Tenant',
                  cell: ({ tenant }) => (tenant === undefined ? 'all' : <Name text={tenant} />),
                },
                { title: 'Created', cell: origin, isOptional: true },
                { title: '', cell: deletion },
              ]}
              empty={
                <Empty title="There are no keys yet">
                  Create one for each program or person that needs access.
                </Empty>
              }
            />
          )}
        </Await>
      </Card>
    </>
  );
}
