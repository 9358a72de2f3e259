import type { VNode } from 'preact';
import { usePages } from '../loading.js';
import { goTo } from '../location.js';
import { call } from '../requests.js';
import { FieldError } from '../values/field-errors.js';
import { count } from '../values/format.js';
import { Dialog, Input, type Values } from '../widgets/forms.js';
import { Card, Empty, Heading, NameLink } from '../widgets/layout.js';
import { PagedTable } from '../widgets/table.js';
import { type Tenant, TenantState, useMayManage } from './tenant.js';

const PER_PAGE = 50;
const LISTED = [
  ['connections', 'Connections'],
  ['persistentSessions', 'Stored sessions'],
  ['retainedMessages', 'Retained'],
  ['messagesInPerSecond', 'Received/s'],
  ['messagesOutPerSecond', 'Sent/s'],
] as const;

async function warningFor({ name = '' }: Values): Promise<string | false> {
  return name.includes('/') && 'A tenant with "/" in its name can have no stored users and no access rules.';
}

export function TenantsPage(): VNode {
  const paged = usePages('GET /api/v1/tenants', {}, PER_PAGE);
  const create = async ({ name = '' }: Values) => {
    if ((await call('GET /api/v1/tenants', { tenant: name })).items.length > 0)
      throw new FieldError('name', `The tenant ${name} exists already.`);
    await call('PUT /api/v1/tenants/:name', { name, body: {} });
    goTo('tenant', { name });
  };
  const link = ({ name }: Tenant) => <NameLink to="tenant" params={{ name }} text={name} />;
  const usageColumns = LISTED.map(([resource, title], at) => ({
    title,
    cell: ({ usage, quotas }: Tenant) => {
      const quota = quotas[`${resource}Max`];
      return `${count(usage[resource])}${quota === undefined ? '' : ` of ${count(quota)}`}`;
    },
    isNumber: true,
    isOptional: at > 0,
  }));
  return (
    <>
      <Heading title="Tenants" about="Each tenant has its own clients, topics and stored data.">
        {useMayManage() && (
          <Dialog
            action="Create tenant"
            title="New tenant"
            onSubmit={create}
            warningFor={warningFor}
            warnedAction="Create anyway"
            isPrimary
          >
            <Input label="Name" name="name" required />
          </Dialog>
        )}
      </Heading>
      <Card>
        <PagedTable
          paged={paged}
          keyOf={({ name }) => name}
          columns={[
            { title: 'Tenant', cell: link },
            { title: 'State', cell: ({ state }) => <TenantState state={state} /> },
            ...usageColumns,
          ]}
          empty={
            <Empty title="There are no tenants yet">
              A tenant appears when it has settings, users, clients or data.
            </Empty>
          }
        />
      </Card>
    </>
  );
}
