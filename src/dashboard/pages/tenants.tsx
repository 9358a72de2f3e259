import type { VNode } from 'preact';
import type { TenantRow } from '../../ops/tenants/routes.js';
import { SECTIONS, SETTINGS, valueOfText } from '../../tenants/settings.js';
import { RESOURCES, type Resource } from '../../tenants/tenants.js';
import { count, plural, size } from '../format.js';
import { useLoad, usePages } from '../loading.js';
import { goTo, linkTo } from '../location.js';
import { request } from '../requests.js';
import { useSession } from '../session.js';
import { Confirm, Form, Input, Select, type Values } from '../widgets/forms.js';
import { Await, Badge, Card, Empty, Heading, Name } from '../widgets/layout.js';
import { PagedTable, Table } from '../widgets/table.js';

const TENANTS = '/api/v1/tenants';
const PER_PAGE = 50;
const TONES = { active: 'good', suspended: 'warn', deleting: 'bad' } as const;

const TITLES: Readonly<Record<Resource, string>> = {
  connections: 'Connections',
  persistentSessions: 'Persistent sessions',
  subscriptions: 'Subscriptions',
  queuedBytes: 'Queued bytes',
  retainedMessages: 'Retained messages',
  retainedBytes: 'Retained bytes',
  connectsPerSecond: 'Connects/s',
  messagesInPerSecond: 'Messages in/s',
  bytesInPerSecond: 'Bytes in/s',
  messagesOutPerSecond: 'Messages out/s',
  bytesOutPerSecond: 'Bytes out/s',
};
const LISTED = [
  'connections',
  'persistentSessions',
  'retainedMessages',
  'messagesInPerSecond',
  'messagesOutPerSecond',
] as const;

const KEYS = SECTIONS.flatMap(section => Object.keys(SETTINGS[section]).map(key => `${section}.${key}`));

function pathOf(name: string): string {
  return `${TENANTS}/${encodeURIComponent(name)}`;
}

function amountText(resource: Resource, value: number): string {
  return /bytes/i.test(resource) ? size(value) : count(value);
}

/** A key that is bound to a tenant may read it, but change nothing about it. */
function useMayManage(): boolean {
  const { caller, mayChange } = useSession();
  return mayChange && caller.tenant === undefined;
}

/** Renders the chosen tenant, or the list of all tenants while none is chosen. */
export function TenantsPage(): VNode {
  const { tenant } = useSession();
  return tenant === undefined ? <TenantList /> : <TenantDetails name={tenant} />;
}

function TenantList(): VNode {
  const paged = usePages<TenantRow>(TENANTS, PER_PAGE);
  const create = ({ name = '' }: Values) =>
    request('PUT', pathOf(name), {}).then(() => goTo('tenants', { tenant: name }));
  const usageText = ({ usage, quotas }: TenantRow, resource: Resource) => {
    const quota = quotas[`${resource}Max`];
    return `${count(usage[resource])}${quota === undefined ? '' : ` of ${count(quota)}`}`;
  };
  return (
    <>
      <Heading title="Tenants" about="Each tenant has its own clients, topics and stored data." />
      {useMayManage() && (
        <Card title="New tenant">
          <Form action="Create" onSubmit={create}>
            <Input label="Name" name="name" required />
          </Form>
        </Card>
      )}
      <Card>
        <PagedTable
          paged={paged}
          keyOf={({ name }) => name}
          columns={[
            {
              title: 'Tenant',
              cell: ({ name }) => (
                <a href={linkTo('tenants', { tenant: name })}>
                  <Name text={name} />
                </a>
              ),
            },
            { title: 'State', cell: ({ state }) => <Badge tone={TONES[state]}>{state}</Badge> },
            ...LISTED.map((resource, at) => ({
              title: TITLES[resource],
              cell: (row: TenantRow) => usageText(row, resource),
              isNumber: true,
              isOptional: at > 0,
            })),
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

interface TenantProps {
  readonly row: TenantRow;
  /** Changes the tenant, and loads it again. */
  readonly change: (changes: object) => Promise<void>;
}

function TenantDetails({ name }: { readonly name: string }): VNode {
  const { caller } = useSession();
  const loaded = useLoad<TenantRow>(pathOf(name));
  const row = loaded.data;
  const change = (changes: object) => request('PUT', pathOf(name), changes).then(loaded.reload);
  const title = (
    <>
      <Name text={name} /> {row && <Badge tone={TONES[row.state]}>{row.state}</Badge>}
    </>
  );
  return (
    <>
      <Heading
        title={title}
        about={caller.tenant === undefined && <a href={linkTo('tenants')}>All tenants</a>}
      >
        {useMayManage() && row && <Actions row={row} change={change} />}
      </Heading>
      <Await loaded={loaded}>
        {shown => (
          <>
            <UsageCard row={shown} />
            <SettingsCard row={shown} change={change} />
          </>
        )}
      </Await>
    </>
  );
}

function Actions({ row: { name, state, usage }, change }: TenantProps): VNode {
  const remove = () => request('DELETE', pathOf(name)).then(() => goTo('tenants'));
  return (
    <>
      {state === 'active' && (
        <Confirm
          action="Suspend"
          question="Suspend this tenant?"
          onSubmit={() => change({ suspended: true })}
        >
          <p>Its clients are disconnected and refused on all nodes. Its data stays.</p>
        </Confirm>
      )}
      {state === 'suspended' && <Form action="Resume" onSubmit={() => change({ suspended: false })} />}
      <Confirm action="Delete" question="Delete this tenant with all its data?" onSubmit={remove}>
        <p>
          <Name text={name} /> loses {plural(usage.persistentSessions, 'stored session')},{' '}
          {plural(usage.retainedMessages, 'retained message')}, and its users, rules, bans and API keys. This
          cannot be undone.
        </p>
      </Confirm>
    </>
  );
}

function UsageCard({ row: { usage, quotas, refusals } }: Pick<TenantProps, 'row'>): VNode {
  const quotaCell = (resource: Resource) => {
    const quota = quotas[`${resource}Max`];
    return quota === undefined ? <span class="muted">none</span> : amountText(resource, quota);
  };
  const meterCell = (resource: Resource) => {
    const quota = quotas[`${resource}Max`];
    const part = quota === undefined ? undefined : quota === 0 ? 1 : usage[resource] / quota;
    return part !== undefined && <meter value={part} high={0.9} optimum={0} aria-label={TITLES[resource]} />;
  };
  return (
    <Card title="Usage" aside={<span class="muted">{plural(refusals, 'refusal')} by quotas</span>}>
      <Table
        rows={RESOURCES}
        keyOf={resource => resource}
        columns={[
          { title: 'Resource', cell: resource => TITLES[resource] },
          { title: 'Used', cell: resource => amountText(resource, usage[resource]), isNumber: true },
          { title: 'Quota', cell: quotaCell, isNumber: true },
          { title: 'Part used', cell: meterCell, isOptional: true },
        ]}
        empty=""
      />
    </Card>
  );
}

function SettingsCard({ row, change }: TenantProps): VNode {
  const mayManage = useMayManage();
  const set = ({ key = '', value = '' }: Values) => {
    const [section = '', name = ''] = key.split('.');
    return change({ [section]: { [name]: valueOfText(value.trim()) } });
  };
  const settings = SECTIONS.flatMap(section =>
    Object.entries(row[section]).map(([name, value]) => ({ key: `${section}.${name}`, value })),
  );
  return (
    <Card title="Settings">
      {mayManage && (
        <Form action="Set" onSubmit={set}>
          <Select label="Setting" name="key" options={Object.fromEntries(KEYS.map(key => [key, key]))} />
          <Input label="Value" name="value" placeholder="a number, true, false, newest or oldest" required />
        </Form>
      )}
      <Table
        rows={settings}
        keyOf={({ key }) => key}
        columns={[
          { title: 'Setting', cell: ({ key }) => <Name text={key} /> },
          { title: 'Value', cell: ({ value }) => (typeof value === 'number' ? count(value) : String(value)) },
          mayManage && {
            title: '',
            cell: ({ key }) => (
              <Confirm action="Remove" question={`Remove ${key}?`} onSubmit={() => set({ key })}>
                <p>Without it, the tenant has no such quota, or the setting of the nodes.</p>
              </Confirm>
            ),
          },
        ]}
        empty={
          <Empty title="Nothing is set">
            The tenant has no quotas, and the limits and features of the nodes.
          </Empty>
        }
      />
    </Card>
  );
}
